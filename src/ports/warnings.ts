/** What the two hosts of a migration tell the operator, beyond success or failure. */
export interface MigrationWarnings {
  /** What the VM has at its source, and does not have in the same way at its destination. */
  readonly warnings: readonly string[];
  /** Facts about the VM at its destination, such as its VNC display. */
  readonly notes: readonly string[];
  /** Only in a dry run that would copy disks. */
  readonly diskSpace?: DiskSpace;
  /** Why the destination turns down the direct path that the source has offered. */
  readonly streamReason?: string;
}

/** What a VM's disks would take in the destination's data directory, and what is available there. */
export interface DiskSpace {
  readonly neededBytes: number;
  readonly roomBytes: number;
}
