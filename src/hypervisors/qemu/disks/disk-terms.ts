/** The disk terms of a move. The source sends them in `launch`, and the destination answers in the endpoint. */
import { z } from 'zod';
import { DISK_SECRET_BYTES } from '../../../native.ts';
import type {
  DiskDescription,
  GuestDescription,
  IncomingEndpoint,
} from '../../../ports/hypervisor.ts';
import { DISKS_MAX } from '../../../protocols/migration/page-space.ts';
import { DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../memory.ts';

export const COPIED_FORMATS = ['raw', 'qcow2'] as const;
/** Pages are numbered by 32 bits on the wire. */
export const DISK_BYTES_MAX: number = 2 ** 31 * PAGE_BYTES;
export const BASES_MAX = 8;

export interface DiskTerms {
  readonly copied: readonly CopiedDisk[];
  /** Shared for this move, without having been declared so for the VM. */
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

const path = z.string().startsWith('/').max(4096);
const bytes = z.number().int().nonnegative();
const format = z.enum(COPIED_FORMATS);

const copiedSchema: z.ZodType<CopiedDisk> = z.object({
  name: z.string(),
  format,
  sizeBytes: bytes.max(DISK_BYTES_MAX),
  usedBytes: bytes,
  file: path,
  nodeName: z.string(),
  topBytes: bytes,
  clusterBytes: bytes.nullable(),
  likeness: z.string().nullable(),
  bases: z.array(z.object({ file: path, format, likeness: z.string() })).max(BASES_MAX),
  recordedEpoch: z.number().nullable(),
  target: path.nullable(),
  mayOverwrite: z.boolean(),
});

const termsSchema: z.ZodType<DiskTerms> = z.object({
  copied: z.array(copiedSchema).max(DISKS_MAX),
  shared: z.array(z.object({ file: z.string(), inode: z.string().nullable() })),
});

export const secretSchema: z.ZodString = z
  .string()
  .regex(/^[0-9a-f]*$/)
  .length(2 * DISK_SECRET_BYTES);

const offerSchema: z.ZodType<DiskOffer> = z.object({
  file: path,
  holds: z.enum(['zeros', 'departure', 'unknown', 'medium']),
  isSurveyed: z.boolean(),
  secret: secretSchema,
});

/** Throws `ERR_DWCP_PROTOCOL` unless the launch tells of exactly the disks that the session moves. */
export function readDiskTerms({
  launch,
  disks = [],
}: Partial<Pick<GuestDescription, 'launch' | 'disks'>>): DiskTerms {
  const { data } = termsSchema.safeParse(launch?.['disks'] ?? { copied: [], shared: [] });
  const textOf = (all: readonly DiskDescription[]): string => JSON.stringify(all.map(toldDisk));
  if (data !== undefined && textOf(data.copied) === textOf(disks)) return data;
  throw new DwcpError('ERR_DWCP_PROTOCOL', 'what the source says of its disks makes no sense', {
    hint: 'Run the same release of dwcp on both hosts.',
  });
}

/** One offer for each copied disk. An earlier release makes none, and has proven nothing to be shared. */
export function readOffers(endpoint: IncomingEndpoint, terms: DiskTerms): readonly DiskOffer[] {
  if (!concernsDestination(terms)) return [];
  const { data } = z.array(offerSchema).length(terms.copied.length).safeParse(endpoint['disks']);
  if (data !== undefined) return data;
  throw new DwcpError('ERR_DWCP_FEATURE', 'the destination does not take disks', {
    hint: 'Update the agent there.',
  });
}

export function concernsDestination({ copied, shared }: DiskTerms): boolean {
  return copied.length > 0 || shared.some(({ inode }) => inode !== null);
}

/** The fields of a disk that the session needs. */
export function toldDisk({ name, format, sizeBytes, usedBytes }: DiskDescription): DiskDescription {
  return { name, format, sizeBytes, usedBytes };
}

export function isReadOnly({ likeness }: CopiedDisk): boolean {
  return likeness !== null;
}

export function pagesOf({ sizeBytes }: DiskDescription): number {
  return Math.ceil(sizeBytes / PAGE_BYTES);
}
