/**
 * Quorum sizes. For any cluster size, two PBFT quorums overlap in at least f + 1 replicas. The
 * familiar 2f + 1 guarantees that only for exactly 3f + 1 replicas.
 */

/** The smallest cluster that tolerates one Byzantine replica. */
export const PBFT_MEMBERS_MIN = 4;

/** f: how many replicas may crash or be Byzantine. */
export function faultyReplicasMax(memberCount: number): number {
  return Math.floor((memberCount - 1) / 3);
}

export function pbftQuorumOf(memberCount: number): number {
  return Math.ceil((memberCount + faultyReplicasMax(memberCount) + 1) / 2);
}

/** f + 1: any set of this size contains a correct replica. */
export function weakQuorumOf(memberCount: number): number {
  return faultyReplicasMax(memberCount) + 1;
}

/** The Raft quorum: more than half of the voters. */
export function hasMajority<T>(voters: readonly T[], isCounted: (voter: T) => boolean): boolean {
  return 2 * voters.filter(isCounted).length > voters.length;
}
