/** What the two hosts of a migration tell each other about disks. The field names are on the wire. */
import type { DiskDescription } from '../hypervisor.ts';

export interface DiskTerms {
  readonly copied: readonly CopiedDisk[];
  /** Shared for this migration, without having been declared so for the VM. */
  readonly shared: readonly SharedDisk[];
}

export interface CopiedDisk extends DiskDescription {
  /** The path at the source. */
  readonly file: string;
  /** The block node whose dirty bitmaps see every write. */
  readonly nodeName: string;
  /** The part of `usedBytes` that is in `file` itself. */
  readonly topBytes: number;
  /** Null for a raw image. */
  readonly clusterBytes: number | null;
  /** The `likenessOf` a read-only medium, which the destination may already have. Null for a writable disk. */
  readonly likeness: string | null;
  /** The backing files, nearest first. */
  readonly bases: readonly Base[];
  /** The epoch since whose first instruction QEMU has recorded every write, if any. */
  readonly recordedEpoch: number | null;
  /** Where the operator wants the image; null leaves that to the destination. */
  readonly target: string | null;
  /** The operator allows overwriting the contents of `target`. */
  readonly mayOverwrite: boolean;
}

export interface Base {
  readonly file: string;
  readonly format: string;
  readonly likeness: string;
}

export interface SharedDisk {
  readonly file: string;
  /** The inode proves that the destination sees the same file. Null when the operator declared the disk shared. */
  readonly inode: string | null;
}

/**
 * The contents of a target before the first block arrives.
 * - `zeros`: nothing.
 * - `departure`: the disk as the VM left it, one epoch ago.
 * - `unknown`: any data, so a survey is needed.
 * - `medium`: the destination's own copy of a read-only medium, surveyed and never written.
 */
export type Holding = 'zeros' | 'departure' | 'unknown' | 'medium';

export interface DiskOffer {
  readonly file: string;
  readonly holds: Holding;
  /** The destination reads the target through, and the first block waits for that. */
  readonly isSurveyed: boolean;
  /** `DISK_SECRET_BYTES` in hex, for hashes that no guest can foresee. */
  readonly secret: string;
}

/** A disk that goes along, with the destination's answer. */
export interface OutgoingDisk {
  readonly disk: CopiedDisk;
  readonly offer: DiskOffer;
}

/** A disk, with the parts of it that the destination has under the source's own paths. */
export interface IncomingDisk {
  readonly disk: CopiedDisk;
  readonly base: Base | null;
  readonly hasMedium: boolean;
}
