/** Validates what other hosts say about volumes. */
import { z } from 'zod';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type {
  BlockSamples,
  IdentifiedVolume,
  SourceVolume,
  VolumeIdentity,
} from '../../../ports/volumes.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { isCephImage } from '../../../protocols/vmm/disks/ceph-names.ts';
import { SAMPLED_BLOCK_BYTES } from '../../../protocols/volumes/last-writes.ts';

export const VOLUMES_MAX = 512;
export const SAMPLES_MAX = 256;
export const STORAGE_ISSUED_NAMES_MAX = 32;
/** The key in the launch data. */
export const SOURCE_VOLUMES_KEY = 'sourceVolumes';

const text = z.string().max(1024);

export const volumeIdentitySchema: z.ZodType<VolumeIdentity> = z.object({
  isDevice: z.boolean(),
  issued: z.array(text).max(STORAGE_ISSUED_NAMES_MAX),
  inode: z.object({ number: text, bornNs: text.nullable() }).nullable(),
  probe: text.nullable(),
});

export const namedVolumeSchema: z.ZodType<IdentifiedVolume> = z.object({
  file: z
    .string()
    .max(4096)
    .refine((name) => name.startsWith('/') || isCephImage(name)),
  identity: volumeIdentitySchema,
});

export const digestsSchema: z.ZodType<readonly string[]> = z
  .array(z.string().max(64))
  .max(SAMPLES_MAX);

export const blockSamplesSchema: z.ZodType<BlockSamples> = z.object({
  file: z.string().max(4096),
  offsets: z.array(z.number().int().nonnegative().multipleOf(SAMPLED_BLOCK_BYTES)).max(SAMPLES_MAX),
  digests: digestsSchema,
});

const volumeSamplesSchema = z.object({ summary: text, isBlank: z.boolean() }).nullable();
const sourceVolumesSchema = z
  .array(namedVolumeSchema.and(z.object({ samples: volumeSamplesSchema })))
  .max(VOLUMES_MAX);

/** Empty if no disk is copied. A disk that is not listed may overwrite nothing. */
export function parseSourceVolumes({ launch }: GuestDescription): readonly SourceVolume[] {
  const { data } = sourceVolumesSchema.safeParse(launch[SOURCE_VOLUMES_KEY] ?? []);
  if (data !== undefined) return data;
  throw protocolViolation("the source sent an invalid list of the VM's volumes");
}
