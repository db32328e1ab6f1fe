/** What the two hosts of a migration tell each other about disks. The field names are on the wire. */
import { z } from 'zod';
import type { Parsed } from '../../util/input/json.ts';

export const DISKS_MAX = 16;
export const COPIED_FORMATS = ['raw', 'qcow2'] as const;
/** The largest disk that can be copied, 16 TiB. Its blocks of 4 KiB have 32-bit numbers on the wire. */
export const DISK_BYTES_MAX = 2 ** 44;
export const BACKING_FILES_MAX = 8;
export const DISK_SECRET_BYTES = 24;

export const absolutePathSchema = z.string().startsWith('/').max(4096);
const byteCountSchema = z.int().nonnegative();
const formatSchema = z.string().refine((name) => COPIED_FORMATS.some((each) => each === name));

export type ImageLayer = Parsed<typeof imageLayerSchema>;
const imageLayerSchema = z.object({ file: z.string(), format: z.string() });

export type BackingLayer = Parsed<typeof backingLayerSchema>;
const backingLayerSchema = z.object({
  file: absolutePathSchema,
  format: formatSchema,
  likeness: z.string(),
});

/** A `DiskDescription`, with what the drivers need to copy the disk. */
export type CopiedDisk = Parsed<typeof copiedDiskSchema>;
const copiedDiskSchema = z.object({
  name: z.string(),
  format: formatSchema,
  sizeBytes: byteCountSchema.max(DISK_BYTES_MAX),
  usedBytes: byteCountSchema,
  /** The path at the source. */
  file: absolutePathSchema,
  /** The name of QEMU's block node through which every write passes, for attaching dirty bitmaps. */
  nodeName: z.string(),
  /** The part of `usedBytes` that is in `file` itself, and not in its backing files. */
  topBytes: byteCountSchema,
  /** The image's cluster size, or null for a raw image. */
  clusterBytes: byteCountSchema.nullable(),
  /**
   * A hash of samples of a read-only medium, by which the destination can find its own copy. Null
   * for a writable disk.
   */
  likeness: z.string().nullable(),
  /** The backing files, nearest first. */
  bases: z.array(backingLayerSchema).max(BACKING_FILES_MAX),
  /** Those below `bases`, which a domain's XML does not name. */
  detectedBases: z.array(backingLayerSchema).max(BACKING_FILES_MAX).optional(),
  /**
   * QEMU's dirty bitmap has recorded every write to the disk since the start of this ownership
   * epoch of the VM. Null if there is no such bitmap.
   */
  recordedEpoch: z.number().nullable(),
  /** Where the operator wants the image; null leaves that to the destination. */
  target: absolutePathSchema.nullable(),
  /** The operator allows overwriting the contents of `target`. */
  mayOverwrite: z.boolean(),
  /** A stopped VM's file, which is copied as raw bytes whatever its format. */
  isWholeFile: z.literal(true).optional(),
  /**
   * For the source itself: the image and its backing files as QEMU has them open. Absent if `file`
   * and its header lead to the same files.
   */
  layers: z.array(imageLayerSchema).optional(),
});

export type SharedDisk = Parsed<typeof sharedDiskSchema>;
const sharedDiskSchema = z.object({
  file: z.string(),
  /**
   * The file's inode, with which the destination checks that it sees the same file. Null if the
   * operator declared the disk shared, or its identity has proven that.
   */
  inode: z.string().nullable(),
});

export type DiskParameters = Parsed<typeof diskParametersSchema>;
export const diskParametersSchema = z.object({
  copied: z.array(copiedDiskSchema).max(DISKS_MAX),
  /** Disks that are treated as shared for this migration only, although the VM does not declare them shared. */
  shared: z.array(sharedDiskSchema),
});

/** A hash key in hex, which keeps a guest from crafting collisions. */
export const secretSchema = z
  .string()
  .regex(/^[0-9a-f]*$/)
  .length(2 * DISK_SECRET_BYTES);

export type TargetImageContent = DiskOffer['holds'];

export type DiskOffer = Parsed<typeof diskOfferSchema>;
export const diskOfferSchema = z.object({
  file: absolutePathSchema,
  /**
   * The contents of the target image before the first block arrives.
   * - `zeros`: nothing.
   * - `departure`: the disk as it was when the VM left this host, one epoch ago.
   * - `unknown`: any data, so the destination must send the hashes of its blocks (a survey).
   * - `medium`: the destination's own copy of a read-only medium, which is hashed but never written.
   */
  holds: z.enum(['zeros', 'departure', 'unknown', 'medium']),
  /** The destination first hashes the whole target, and the source sends no block until it has those hashes. */
  isSurveyed: z.boolean(),
  secret: secretSchema,
});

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
