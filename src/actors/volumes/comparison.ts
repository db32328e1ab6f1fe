/** The question that a migration's source asks its destination: do these paths lead to my volumes? */
import { z } from 'zod';
import { findVolume, readVolumeSamples } from '../../hypervisors/vmm/volumes/inspect.ts';
import { namedVolumeSchema, VOLUMES_MAX } from '../../hypervisors/vmm/volumes/schemas.ts';
import type { IdentifiedVolume, VolumeInspector } from '../../ports/volumes.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import {
  compareVolumeIdentity,
  differingSampleIndexes,
  VERDICTS,
  type Verdict,
} from '../../protocols/volumes/identity.ts';
import type { Steps } from '../../util/steps.ts';

export interface VolumeQuery extends IdentifiedVolume {
  /** Of quick samples, which are compared if the identity decides nothing. */
  readonly digests?: readonly string[] | undefined;
}

interface VolumeComparisonReply {
  readonly verdict: Verdict;
  /** The positions of the digests that differ. */
  readonly differing: readonly number[];
  /** The answering host's `VolumeInspector.machine`. */
  readonly machine: string;
}

export type ComparedVolume = VolumeQuery & VolumeComparisonReply;

const SAMPLES_MAX = 256;
const digestsSchema = z.array(z.string().max(64)).max(SAMPLES_MAX).optional();
const queriesSchema = z
  .array(namedVolumeSchema.and(z.object({ digests: digestsSchema })))
  .max(VOLUMES_MAX);
const answerSchema: z.ZodType<VolumeComparisonReply> = z.object({
  verdict: z.enum(VERDICTS),
  differing: z.array(z.number()).max(SAMPLES_MAX),
  machine: z.string(),
});

export function* answerVolumeQueries(
  host: VolumeInspector,
  payload: unknown,
): Steps<readonly VolumeComparisonReply[]> {
  const { data: queries } = queriesSchema.safeParse(payload);
  if (queries === undefined) throw protocolViolation('the source sent an invalid list of volumes');
  const answers: VolumeComparisonReply[] = [];
  for (const { file, identity, digests = [] } of queries) {
    const verdict = compareVolumeIdentity(identity, yield* findVolume(host, file));
    const needsSamples = verdict === 'unknown' && digests.length > 0;
    const samples = needsSamples ? yield* readVolumeSamples(host, file, 'quick') : null;
    const differingIndexes = samples === null ? [] : differingSampleIndexes(digests, samples);
    answers.push({ verdict, differing: differingIndexes, machine: host.machine });
  }
  return answers;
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
