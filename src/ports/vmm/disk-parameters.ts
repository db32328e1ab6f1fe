/** What the two hosts of a migration tell each other about disks. The field names are on the wire. */
import type { DiskDescription } from '../hypervisor.ts';

export interface DiskParameters {
  readonly copied: readonly CopiedDisk[];
  /**
   * Disks that are treated as shared for this migration only, although the VM does not declare them
   * shared.
   */
  readonly shared: readonly SharedDisk[];
}

export interface CopiedDisk extends DiskDescription {
  /** The path at the source. */
  readonly file: string;
  /**
   * The name of QEMU's block node through which every write passes, for attaching dirty bitmaps.
   */
  readonly nodeName: string;
  /** The part of `usedBytes` that is in `file` itself, and not in its backing files. */
  readonly topBytes: number;
  /** The image's cluster size, or null for a raw image. */
  readonly clusterBytes: number | null;
  /**
   * A hash of samples of a read-only medium, by which the destination can find its own copy. Null
   * for a writable disk.
   */
  readonly likeness: string | null;
  /** The backing files, nearest first. */
  readonly bases: readonly BackingLayer[];
  /**
   * QEMU's dirty bitmap has recorded every write to the disk since the start of this ownership
   * epoch of the VM. Null if there is no such bitmap.
   */
  readonly recordedEpoch: number | null;
  /** Where the operator wants the image; null leaves that to the destination. */
  readonly target: string | null;
  /** The operator allows overwriting the contents of `target`. */
  readonly mayOverwrite: boolean;
  /**
   * For the source itself: the image and its backing files as QEMU has them open. Absent if `file`
   * and its header lead to the same files.
   */
  readonly layers?: readonly ImageLayer[] | undefined;
}

export interface ImageLayer {
  readonly file: string;
  readonly format: string;
}

export interface BackingLayer extends ImageLayer {
  readonly likeness: string;
}

export interface SharedDisk {
  readonly file: string;
  /**
   * The file's inode, with which the destination checks that it sees the same file. Null if the
   * operator declared the disk shared, or its identity has proven that.
   */
  readonly inode: string | null;
}

/**
 * The contents of a target image before the first block arrives.
 * - `zeros`: nothing.
 * - `departure`: the disk as it was when the VM left this host, one epoch ago.
 * - `unknown`: any data, so the destination must send the hashes of its blocks (a survey).
 * - `medium`: the destination's own copy of a read-only medium, which is hashed but never written.
 */
export type TargetImageContent = 'zeros' | 'departure' | 'unknown' | 'medium';

export interface DiskOffer {
  readonly file: string;
  readonly holds: TargetImageContent;
  /**
   * The destination first hashes the whole target, and the source sends no block until it has those
   * hashes.
   */
  readonly isSurveyed: boolean;
  /** The hash key (`DISK_SECRET_BYTES`, in hex), which keeps a guest from crafting collisions. */
  readonly secret: string;
}

/** A disk to copy, with the destination's description of the image that will receive it. */
export interface OutgoingDisk {
  readonly disk: CopiedDisk;
  readonly offer: DiskOffer;
}

/**
 * A disk to receive. `base` is a backing image of it that the destination already has at the same
 * path as the source. `hasMedium` says the same of a read-only medium, such as an ISO.
 */
export interface IncomingDisk {
  readonly disk: CopiedDisk;
  readonly base: BackingLayer | null;
  readonly hasMedium: boolean;
}
