/** Validates what other hosts say about writers, in their answers and in the log. */
import { z } from 'zod';
import { volumeIdentitySchema } from '../../../ports/volumes.ts';
import type { Writer, WrittenVolume } from '../../../ports/writers.ts';
import { amount, name, optional, text } from '../../schemas.ts';

const WRITTEN_VOLUMES_MAX = 1_024;

/** Parsing drops what means nothing on another host. */
export const writtenVolumesSchema: z.ZodType<readonly WrittenVolume[]> = z
  .array(
    z.object({
      location: name,
      servers: z.array(name).max(64),
      isShared: z.boolean(),
      isShareable: z.boolean(),
      realPath: optional(text),
      identity: optional(volumeIdentitySchema),
    }),
  )
  .max(WRITTEN_VOLUMES_MAX);

export const writersSchema: z.ZodType<readonly Writer[]> = z
  .array(
    z.object({
      vm: optional(text),
      domain: optional(z.object({ name: text, uuid: text })),
      pid: optional(amount),
      startTicks: optional(amount),
      program: optional(text),
      volumes: writtenVolumesSchema,
      isUncertain: z.boolean().optional(),
    }),
  )
  .max(WRITTEN_VOLUMES_MAX);
