/** What the replicated log records about the end of a VM's run, and about its next start. */

/** Of two reports about one run, the later in this list counts. The index is the encoded byte. */
export const RUN_ENDINGS = [
  /** A failover took the VM from its fenced host. The epoch is the one in which it is to start. */
  'fenced',
  /** It ended with its host, or for an unknown reason while no agent watched it. */
  'hostDown',
  /** Its hypervisor has not said whether it shut down or crashed. */
  'unexplained',
  /** Its guest powered off, or somebody ended it through its hypervisor. */
  'shutDown',
  'crashed',
  /** It crashed too often to be restarted again. */
  'crashLoop',
  /** An operator stopped or released it. */
  'stopped',
] as const;

export type RunEnding = (typeof RUN_ENDINGS)[number];

export interface RunEnd {
  readonly host: string;
  readonly epoch: number;
  readonly ending: RunEnding;
  /** The boot of `host` in which the run ended. Null unless its agent had the process until then. */
  readonly bootId: string | null;
}

/** The VM is to stay off, and its host has no process of it to end. */
export const STOPPED_WITHOUT_PROCESS = { ending: 'stopped', bootId: null } as const;

export type RunStatusCommand =
  | ({ readonly type: 'ended'; readonly vm: string } & RunEnd)
  /** Tells every host's status why the VM has not started. */
  | {
      readonly type: 'waits';
      readonly vm: string;
      readonly host: string;
      readonly obstacle: string;
    };
