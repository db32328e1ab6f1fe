/** The question that a migration's source asks its destination: do these paths lead to my volumes? */
import { z } from 'zod';
import {
  findVolume,
  readBlockSamples,
  readVolumeSamples,
} from '../../hypervisors/vmm/volumes/inspect.ts';
import {
  blockSamplesSchema,
  digestsSchema,
  namedVolumeSchema,
  SAMPLES_MAX,
} from '../../hypervisors/vmm/volumes/schemas.ts';
import {
  type BlockSamples,
  type IdentifiedVolume,
  VOLUMES_MAX,
  type VolumeInspector,
} from '../../ports/volumes.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { compareVolumeIdentity, VERDICTS, type Verdict } from '../../protocols/volumes/identity.ts';
import { differingPositions } from '../../protocols/volumes/last-writes.ts';
import type { Steps } from '../../util/steps.ts';

export interface VolumeQuery extends IdentifiedVolume {
  /** Of quick samples, which are compared if the identity decides nothing. */
  readonly digests?: readonly string[] | undefined;
  /** These are compared whatever the identity. */
  readonly blocks?: BlockSamples | undefined;
  /** The identity need not be compared again. */
  readonly isProven?: boolean | undefined;
}

interface VolumeComparisonReply {
  readonly verdict: Verdict;
  /** The positions of the digests that differ. */
  readonly differing: readonly number[];
  /** The same for `blocks`. Absent if they cannot be read, and from 0.3.0. */
  readonly differingBlocks?: readonly number[] | undefined;
  /** The answering host's `VolumeInspector.machine`. */
  readonly machine: string;
}

export type ComparedVolume = VolumeQuery & VolumeComparisonReply;

const queryOptionsSchema = z
  .object({ digests: digestsSchema, blocks: blockSamplesSchema, isProven: z.boolean() })
  .partial();
const queriesSchema = z.array(namedVolumeSchema.and(queryOptionsSchema)).max(VOLUMES_MAX);
const positionsSchema = z.array(z.number()).max(SAMPLES_MAX);
const answerSchema: z.ZodType<VolumeComparisonReply> = z.object({
  verdict: z.enum(VERDICTS),
  differing: positionsSchema,
  differingBlocks: positionsSchema.optional(),
  machine: z.string(),
});

export function* answerVolumeQueries(
  host: VolumeInspector,
  payload: unknown,
): Steps<readonly VolumeComparisonReply[]> {
  const { data: queries } = queriesSchema.safeParse(payload);
  if (queries === undefined) throw protocolViolation('the source sent an invalid list of volumes');
  const answers: VolumeComparisonReply[] = [];
  for (const query of queries) answers.push(yield* answerVolumeQuery(host, query));
  return answers;
}

function* answerVolumeQuery(
  host: VolumeInspector,
  { file, identity, isProven, digests = [], blocks }: VolumeQuery,
): Steps<VolumeComparisonReply> {
  const verdict = isProven
    ? 'same'
    : compareVolumeIdentity(identity, yield* findVolume(host, file));
  const needsSamples = verdict === 'unknown' && digests.length > 0;
  const samples = needsSamples ? yield* readVolumeSamples(host, file, 'quick') : null;
  const ownBlocks = blocks && (yield* readBlockSamples(host, file, blocks.offsets));
  return {
    verdict,
    differing: samples === null ? [] : differingPositions(digests, samples.digests),
    ...(ownBlocks && { differingBlocks: differingPositions(blocks.digests, ownBlocks.digests) }),
    machine: host.machine,
  };
}

export function parseVolumeAnswers(
  queries: readonly VolumeQuery[],
  payload: unknown,
): readonly ComparedVolume[] {
  return queries.map((question, at) => {
    const { data } = answerSchema.safeParse(Object(payload)[at]);
    if (data !== undefined) return { ...question, ...data };
    throw protocolViolation('the destination sent an invalid answer about a volume');
  });
}
