/** What the log remembers of a VM beyond its current owner. A history outlives the VM's stop. */

/** A writable image that a running VM has open. */
export interface OpenImage {
  /** The hypervisor's name for the drive. It stays the same across migrations and snapshots. */
  readonly drive: string;
  /** The top image, to which the VM writes. */
  readonly file: string;
  /** Empty when file and format alone do not open the image as the VM has it. */
  readonly format: string;
  /** Nearest first. */
  readonly backingFiles: readonly string[];
  /** Declared as seen by every host. */
  readonly isShared: boolean;
}

/** The image that holds the last writes to one disk. */
export interface CurrentImage extends Pick<OpenImage, 'file' | 'format'> {
  /** Null when the VM last ran without this disk. */
  readonly drive: string | null;
  /** The only host that has the file. Null for a shared image. */
  readonly host: string | null;
  /** Files that held this disk before a snapshot or a migration, newest first. They lack the last writes. */
  readonly formerFiles: readonly string[];
  /** The revision at which the disk last changed its file or its host while the VM ran; 0 if it never did. */
  readonly movedAt: number;
}

export interface VmHistory {
  readonly lastEpoch: number;
  readonly lastOwner: string;
  /** The source of the migration that began `lastEpoch`. Null when a start or a claim began it. */
  readonly migratedFrom: string | null;
  /** The host from which the VM was last claimed, until that host starts again. */
  readonly claimedFrom: string | null;
  /** The highest epoch under which an owner reported that it has the VM's process; 0 if none did. */
  readonly ranEpoch: number;
  /** The last prepared migration that takes disks along. */
  readonly copyingMigration: string | null;
  readonly images: readonly CurrentImage[];
  /** No start or claim came after the last report. After one, the same drive name may stand for an unrelated disk. */
  readonly isSameRun: boolean;
  /** A host that has newer images than `images`, under names that the log does not know. */
  readonly unreportedOn: string | null;
  /** Grows whenever the images may have got new writes under a new epoch or name. Unique among all VMs. */
  readonly revision: number;
}

/** The owner under `epoch` has the VM's process, with these images. */
export interface RanCommand {
  readonly type: 'ran';
  readonly vm: string;
  readonly epoch: number;
  readonly host: string;
  readonly images: readonly OpenImage[];
}
