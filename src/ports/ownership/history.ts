/**
 * What the replicated log remembers about a VM besides its current owner. This history is kept
 * after the VM stops.
 */

/** A writable image that a running VM has open. */
export interface OpenImage {
  /** The hypervisor's name for the drive. It stays the same across migrations and snapshots. */
  readonly drive: string;
  /** The top image, to which the VM writes. */
  readonly file: string;
  /**
   * The image's format, such as `qcow2`. Empty if the file name and format alone are not enough to
   * reopen the image as the VM has it.
   */
  readonly format: string;
  /** The backing chain, starting with the top image's direct backing file. */
  readonly backingFiles: readonly string[];
  /** The operator declared the image to be on storage that all hosts share. */
  readonly isShared: boolean;
  /** Left out of the history, as a domain's network disks are. Only its identity is logged. */
  readonly isUnreported?: boolean;
}

/** The image that holds the last writes to one disk. */
export interface CurrentImage extends Pick<OpenImage, 'file' | 'format'> {
  /** The hypervisor's name for the drive. Null if the VM last ran without this disk. */
  readonly drive: string | null;
  /** The only host that has the file. Null for a shared image. */
  readonly host: string | null;
  /** Files that held this disk before a snapshot or a migration, newest first. They lack the last writes. */
  readonly formerFiles: readonly string[];
  /**
   * The value of `VmHistory.revision` when the disk last changed its file or its host while the VM
   * ran; 0 if it never did.
   */
  readonly movedAt: number;
}

export interface VmHistory {
  readonly lastEpoch: number;
  readonly lastOwner: string;
  /**
   * The host from which the VM migrated to its last owner. Null if that owner started the VM or
   * took it over without a migration.
   */
  readonly migratedFrom: string | null;
  /**
   * The host from which the VM was last taken because that host was declared dead. Cleared when its
   * agent starts again.
   */
  readonly claimedFrom: string | null;
  /**
   * The highest ownership epoch under which an owner reported having a process of the VM; 0 if none
   * did.
   */
  readonly ranEpoch: number;
  /** The id of the last prepared migration that copies disks. */
  readonly copyingMigration: string | null;
  readonly images: readonly CurrentImage[];
  /**
   * True if the VM has not been restarted or taken from a dead host since its images were last
   * reported. Only then does the same drive name still denote the same disk.
   */
  readonly isSameRun: boolean;
  /** A host that has newer images than `images`, under names that the log does not know. */
  readonly unreportedOn: string | null;
  /**
   * A version number of this history, unique among all VMs. It increases whenever the VM's disk
   * images may have been written under a new ownership epoch or file name.
   */
  readonly revision: number;
}

/** The owner's report that it has the VM's process under `epoch`, with these images open. */
export interface RunReportCommand {
  readonly type: 'ran';
  readonly vm: string;
  readonly epoch: number;
  readonly host: string;
  readonly images: readonly OpenImage[];
}
