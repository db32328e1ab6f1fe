/**
 * Quorum arithmetic. A joint configuration needs a majority of both its incoming and its outgoing
 * voters. An empty set imposes no constraint, so a plain configuration needs no special case.
 */
import type { Configuration, ReplicaId } from '../data.ts';

/** The state of an election. */
export type VoteResult = 'won' | 'lost' | 'pending';

/** The highest index that a quorum has acknowledged. A voter missing from `acked` counts as 0. */
export function committedIndex(
  configuration: Configuration,
  acked: ReadonlyMap<ReplicaId, number>,
): number {
  return highestQuorumValue(configuration, (id) => acked.get(id) ?? 0);
}

/** The highest value of `measure` that a quorum has reached, such as a time of last contact. */
export function highestQuorumValue(
  configuration: Configuration,
  measure: (id: ReplicaId) => number,
): number {
  const incoming = highestMajorityValue(configuration.voters, measure);
  if (configuration.votersOutgoing.size === 0) return incoming;
  return Math.min(incoming, highestMajorityValue(configuration.votersOutgoing, measure));
}

/** `won` and `lost` are final: no vote still to come can change them. */
export function voteResult(
  configuration: Configuration,
  votes: ReadonlyMap<ReplicaId, boolean>,
): VoteResult {
  const incoming = majorityVote(configuration.voters, votes);
  const outgoing = majorityVote(configuration.votersOutgoing, votes);
  if (incoming === outgoing) return incoming;
  return incoming === 'lost' || outgoing === 'lost' ? 'lost' : 'pending';
}

/**
 * A reusable sort buffer for `highestMajorityValue`. Sharing it is safe because calls never nest.
 */
const sortBuffer: number[] = [];

function highestMajorityValue(
  voters: ReadonlySet<ReplicaId>,
  measure: (id: ReplicaId) => number,
): number {
  const count = voters.size;
  if (count === 0) return Number.POSITIVE_INFINITY;
  // Clusters are small, so an insertion sort is faster than calling `sort` on every
  // acknowledgement.
  let sortedCount = 0;
  for (const id of voters) {
    const value = measure(id);
    let at = sortedCount;
    for (; at > 0 && (sortBuffer[at - 1] as number) < value; at -= 1) {
      sortBuffer[at] = sortBuffer[at - 1] as number;
    }
    sortBuffer[at] = value;
    sortedCount += 1;
  }
  return sortBuffer[count >> 1] ?? 0;
}

function majorityVote(
  voters: ReadonlySet<ReplicaId>,
  votes: ReadonlyMap<ReplicaId, boolean>,
): VoteResult {
  if (voters.size === 0) return 'won';
  const needed = (voters.size >> 1) + 1;
  let grantedCount = 0;
  let undecidedCount = 0;
  for (const id of voters) {
    const vote = votes.get(id);
    if (vote === undefined) undecidedCount += 1;
    else if (vote) grantedCount += 1;
  }
  if (grantedCount >= needed) return 'won';
  return grantedCount + undecidedCount >= needed ? 'pending' : 'lost';
}
