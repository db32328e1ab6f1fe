/** What the surviving hosts tell each other before a forced recovery. */

/** A process of a VM on a surviving host. */
export interface SurvivingCopy {
  readonly vm: string;
  readonly epoch: number;
  /** Frozen for switchover, so the VM may have run elsewhere since. */
  readonly isFrozen: boolean;
}

export interface Survivor {
  readonly host: string;
  readonly directoryId: string;
  readonly era: number;
  readonly appliedIndex: number;
  /** The end of the host's log, committed or not. A host without a log has the term 0. */
  readonly lastTerm: number;
  readonly lastIndex: number;
  readonly leader: string | null;
  readonly linked: readonly string[];
  /** An operator is running `dwcp group recover` on this host too. */
  readonly isRecovering: boolean;
  readonly copies: readonly SurvivingCopy[];
  /** The VMs that the log gives to this host, and whose process is known to have ended. */
  readonly ended: readonly { readonly vm: string; readonly epoch: number }[];
}
