/** Validates what other hosts say about volumes. */
import { z } from 'zod';
import {
  type BlockSamples,
  type IdentifiedVolume,
  identifiedVolumeSchema,
} from '../../../ports/volumes.ts';
import { isCephImage } from '../../../protocols/vmm/disks/ceph-names.ts';
import { SAMPLED_BLOCK_BYTES } from '../../../protocols/volumes/last-writes.ts';

export const SAMPLES_MAX = 256;

export const digestsSchema: z.ZodType<readonly string[]> = z
  .array(z.string().max(64))
  .max(SAMPLES_MAX);

export const blockSamplesSchema: z.ZodType<BlockSamples> = z.object({
  file: z.string().max(4096),
  offsets: z.array(z.number().int().nonnegative().multipleOf(SAMPLED_BLOCK_BYTES)).max(SAMPLES_MAX),
  digests: digestsSchema,
});

export function hasVolumeName({ file }: IdentifiedVolume): boolean {
  return file.startsWith('/') || isCephImage(file);
}

export const namedVolumeSchema = identifiedVolumeSchema.refine(hasVolumeName);
