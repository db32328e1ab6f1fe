/** The question that a migration's source asks its destination: do these paths lead to my volumes? */
import {
  findVolume,
  readBlockSamples,
  readVolumeSamples,
} from '../../hypervisors/vmm/volumes/inspect.ts';
import type { VolumeInspector } from '../../ports/volumes.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';
import { compareVolumeIdentity } from '../../protocols/volumes/identity.ts';
import { differingPositions } from '../../protocols/volumes/last-writes.ts';
import type { Steps } from '../../util/steps.ts';
import type { VolumeComparison, VolumeQuery } from './requests.ts';

export type ComparedVolume = VolumeQuery & VolumeComparison;

export function* answerVolumeQueries(
  host: VolumeInspector,
  queries: readonly VolumeQuery[],
): Steps<readonly VolumeComparison[]> {
  const answers: VolumeComparison[] = [];
  for (const query of queries) answers.push(yield* answerVolumeQuery(host, query));
  return answers;
}

function* answerVolumeQuery(
  host: VolumeInspector,
  { file, identity, isProven, digests = [], blocks }: VolumeQuery,
): Steps<VolumeComparison> {
  const verdict = isProven
    ? 'same'
    : compareVolumeIdentity(identity, yield* findVolume(host, file));
  const needsSamples = verdict === 'unknown' && digests.length > 0;
  const samples = needsSamples ? yield* readVolumeSamples(host, file, 'quick') : null;
  const ownBlocks = blocks && (yield* readBlockSamples(host, file, blocks.offsets));
  const positions = ownBlocks && differingPositions(blocks.digests, ownBlocks.digests);
  return {
    verdict,
    differing: samples === null ? [] : differingPositions(digests, samples.digests),
    ...(positions && { differingBlocks: { positions } }),
    machine: host.machine,
  };
}

export function pairWithAnswers(
  queries: readonly VolumeQuery[],
  answers: readonly VolumeComparison[],
): readonly ComparedVolume[] {
  return queries.map((query, at) => {
    const answer = answers[at];
    if (answer !== undefined) return { ...query, ...answer };
    throw protocolViolation('the destination sent no answer about a volume');
  });
}
