/**
 * Quorum sizes. For any cluster size, two PBFT quorums overlap in at least f + 1 replicas. The
 * familiar 2f + 1 guarantees that only for exactly 3f + 1 replicas.
 */

/** The smallest cluster that tolerates one Byzantine replica. */
export const MEMBERS_MIN = 4;

/** f: how many replicas may crash or be Byzantine. */
export function faultyMax(members: number): number {
  return Math.floor((members - 1) / 3);
}

export function quorumOf(members: number): number {
  return Math.ceil((members + faultyMax(members) + 1) / 2);
}

/** f + 1: any set of this size contains a correct replica. */
export function weakQuorumOf(members: number): number {
  return faultyMax(members) + 1;
}

/** The Raft quorum: more than half of the voters. */
export function hasMajority<T>(voters: readonly T[], isAlive: (voter: T) => boolean): boolean {
  return 2 * voters.filter(isAlive).length > voters.length;
}
