/**
 * Parses which disks a migration copies and which are on shared storage. The source sends these
 * lists in the VM's launch description, and the destination answers where it will store each copied
 * disk.
 */

import { z } from 'zod';
import { DISK_SECRET_BYTES } from '../../native.ts';
import type {
  DiskDescription,
  GuestDescription,
  IncomingEndpoint,
  OutgoingOptions,
} from '../../ports/hypervisor.ts';
import type {
  CopiedDisk,
  DiskOffer,
  DiskParameters,
  OutgoingDisk,
} from '../../ports/vmm/disk-parameters.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { DISKS_MAX } from '../../protocols/migration/page-space.ts';
import {
  BACKING_FILES_MAX,
  COPIED_FORMATS,
  DISK_BYTES_MAX,
} from '../../protocols/vmm/disks/copied-disks.ts';
import { PARSE_OPTIONS } from '../../util/input/validate.ts';

export const NO_DISKS: DiskParameters = { copied: [], shared: [] };

const pathSchema = z.string().startsWith('/').max(4096);
const byteCountSchema = z.number().int().nonnegative();
const formatSchema = z.enum(COPIED_FORMATS);

const copiedDiskSchema: z.ZodType<CopiedDisk> = z.object({
  name: z.string(),
  format: formatSchema,
  sizeBytes: byteCountSchema.max(DISK_BYTES_MAX),
  usedBytes: byteCountSchema,
  file: pathSchema,
  nodeName: z.string(),
  topBytes: byteCountSchema,
  clusterBytes: byteCountSchema.nullable(),
  likeness: z.string().nullable(),
  bases: z
    .array(z.object({ file: pathSchema, format: formatSchema, likeness: z.string() }))
    .max(BACKING_FILES_MAX),
  recordedEpoch: z.number().nullable(),
  target: pathSchema.nullable(),
  mayOverwrite: z.boolean(),
  layers: z.array(z.object({ file: z.string(), format: z.string() })).optional(),
});

const diskParametersSchema: z.ZodType<DiskParameters> = z.object({
  copied: z.array(copiedDiskSchema).max(DISKS_MAX),
  shared: z.array(z.object({ file: z.string(), inode: z.string().nullable() })),
});

export const secretSchema: z.ZodString = z
  .string()
  .regex(/^[0-9a-f]*$/)
  .length(2 * DISK_SECRET_BYTES);

const diskOfferSchema: z.ZodType<DiskOffer> = z.object({
  file: pathSchema,
  holds: z.enum(['zeros', 'departure', 'unknown', 'medium']),
  isSurveyed: z.boolean(),
  secret: secretSchema,
});

/**
 * Parses the lists of copied and shared disks from a VM's launch description. Throws
 * `ERR_DWCP_PROTOCOL` if they are malformed, or if the copied disks differ from `disks`.
 */
export function readDiskParameters({
  launch,
  disks = [],
}: Partial<Pick<GuestDescription, 'launch' | 'disks'>>): DiskParameters {
  const { data } = diskParametersSchema.safeParse(launch?.['disks'] ?? NO_DISKS, PARSE_OPTIONS);
  const comparisonKeyOf = (all: readonly DiskDescription[]): string =>
    JSON.stringify(all.map(pickDiskDescription));
  if (data !== undefined && comparisonKeyOf(data.copied) === comparisonKeyOf(disks)) return data;
  throw protocolViolation('the source sent an invalid description of the disks of the VM');
}

/**
 * Reads the destination's answer (offer) for each copied disk: where it will store the disk, and
 * what that image already contains. Throws `ERR_DWCP_PROTOCOL` if the answer is malformed.
 */
export function readDiskOffers(
  endpoint: IncomingEndpoint,
  diskParameters: DiskParameters,
): readonly DiskOffer[] {
  if (!needsDestinationCheck(diskParameters)) return [];
  const { data } = z
    .array(diskOfferSchema)
    .length(diskParameters.copied.length)
    .safeParse(endpoint['disks']);
  if (data !== undefined) return data;
  throw protocolViolation('the destination sent an invalid answer about the disks of the VM');
}

/**
 * The disks that a source copies, each with the destination's answer (`offer`): where it will store
 * the disk, and what that image already contains.
 */
export function readOutgoingDisks(options: OutgoingOptions): readonly OutgoingDisk[] {
  const diskParameters = readDiskParameters(options);
  const offers = readDiskOffers(options.endpoint, diskParameters);
  return diskParameters.copied.map((disk, index) => ({ disk, offer: offers[index] as DiskOffer }));
}

export function needsDestinationCheck({ copied, shared }: DiskParameters): boolean {
  return copied.length > 0 || shared.some(({ inode }) => inode !== null);
}

/** The fields of a disk that the migration protocol needs. */
export function pickDiskDescription({
  name,
  format,
  sizeBytes,
  usedBytes,
}: DiskDescription): DiskDescription {
  return { name, format, sizeBytes, usedBytes };
}
