/** What the surviving hosts tell each other before a forced recovery, and what the operator is told. */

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

/** What a recovery knows about one VM. */
export interface RecoveredVm {
  readonly vm: string;
  readonly owner: string | null;
  /**
   * `running`: on a surviving host. `frozen`: a surviving host has a copy that only the operator
   * may resume. `absent`: its owner was declared off. `unknown`: its owner survives, but lists no
   * process.
   */
  readonly state: 'running' | 'frozen' | 'absent' | 'unknown' | 'stopped';
  /** Its disks may have moved in a lost commit, so it starts only after `dwcp vm confirm`. */
  readonly needsConfirmation: boolean;
  /** The destination of a migration that the recovery aborts. */
  readonly wasMovingTo: string | null;
}

/** What a recovery changes, or in a dry run would change. */
export interface RecoveryReport {
  readonly isDryRun: boolean;
  readonly identity: string;
  readonly formerIdentity: string;
  /** The last log entry that survives. Whatever the absent hosts committed after it is lost. */
  readonly lastIndex: number;
  readonly survivors: readonly string[];
  readonly voters: readonly string[];
  readonly absent: readonly string[];
  readonly vms: readonly RecoveredVm[];
}
