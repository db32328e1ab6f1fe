/** What a peer may ask about volumes, and what it may answer. `proto/calls.proto` explains the fields. */
import { z } from 'zod';
import {
  blockSamplesSchema,
  digestsSchema,
  namedVolumeSchema,
  SAMPLES_MAX,
} from '../../hypervisors/vmm/volumes/schemas.ts';
import { fileFingerprintSchema } from '../../ports/file-content.ts';
import { LEFTOVERS_MAX, leftoverFileSchema } from '../../ports/leftovers.ts';
import { VOLUMES_MAX } from '../../ports/volumes.ts';
import { VERDICTS } from '../../protocols/volumes/identity.ts';
import type { Parsed } from '../../util/input/json.ts';
import type { AnswerTo } from '../call-wire.ts';
import { name, optional } from '../schemas.ts';

export type VolumeQuery = Parsed<typeof volumeQuerySchema>;
export type VolumeComparison = Parsed<typeof comparisonSchema>;
export type TargetVolume = Parsed<typeof targetVolumeSchema>;
export type TargetUser = Parsed<typeof targetUserSchema>;
export type VolumeRequest = Parsed<typeof requestSchema>;
/** A request that needs nothing but the answering host's files. */
export type FileRequest = Exclude<VolumeRequest, { readonly vm: string }>;
export type LeftoverRequest = Extract<VolumeRequest, { readonly type: `${string}Leftovers` }>;
export type VolumeAnswerTo<R extends VolumeRequest> = AnswerTo<R, typeof answerSchemas>;

const pathSchema = z.string().startsWith('/').max(4096);
const positionsSchema = z.array(z.number()).max(SAMPLES_MAX);

const volumeQuerySchema = namedVolumeSchema.and(
  z.object({
    digests: digestsSchema.optional(),
    blocks: optional(blockSamplesSchema),
    isProven: z.boolean().optional(),
  }),
);

const comparisonSchema = z.object({
  verdict: z.enum(VERDICTS),
  differing: positionsSchema,
  differingBlocks: optional(z.object({ positions: positionsSchema })),
  machine: z.string(),
});

const targetVolumeSchema = namedVolumeSchema.and(
  z.object({ machine: z.string(), localId: z.string() }),
);

const targetUserSchema = z.object({
  vm: z.string().max(256),
  file: pathSchema,
  isUnreadable: z.boolean().optional(),
});

const leftoversSchema = z.array(leftoverFileSchema).max(LEFTOVERS_MAX);

const requestSchema = z.discriminatedUnion('type', [
  z.object({
    type: z.literal('compareVolumes'),
    volumes: z.array(volumeQuerySchema).max(VOLUMES_MAX).readonly(),
  }),
  z.object({ type: z.literal('identifyTarget'), file: pathSchema }),
  z.object({ type: z.literal('findTargetUser'), target: targetVolumeSchema, except: z.string() }),
  fileFingerprintSchema.extend({ type: z.literal('compareFile'), file: pathSchema }),
  z.object({ type: z.literal('readNvram'), vm: name, file: pathSchema }),
  z.object({ type: z.literal('listLeftovers'), vm: z.string().max(256), onlyDeleted: z.boolean() }),
  z.object({ type: z.literal('deleteLeftovers'), vm: name }),
]);

const answerSchemas = {
  compareVolumes: z.array(comparisonSchema).max(VOLUMES_MAX),
  identifyTarget: targetVolumeSchema.nullable(),
  findTargetUser: targetUserSchema.nullable(),
  compareFile: z.boolean(),
  readNvram: z.instanceof(Uint8Array),
  listLeftovers: leftoversSchema,
  deleteLeftovers: leftoversSchema,
};

export const VOLUME_CALLS = { path: 'volumes', requestSchema, answerSchemas };
