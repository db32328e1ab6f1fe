/**
 * How many members it takes. Two quorums share at least one more member than may lie, for every number
 * of members; the well-known 2f + 1 does that only where there are exactly 3f + 1 of them.
 */

/** The fewest members that survive a liar. */
export const MEMBERS_MIN = 4;

/** Members that may lie, die or both. */
export function faultyMax(members: number): number {
  return Math.floor((members - 1) / 3);
}

export function quorumOf(members: number): number {
  return Math.ceil((members + faultyMax(members) + 1) / 2);
}

/** One of so many is honest. */
export function weakQuorumOf(members: number): number {
  return faultyMax(members) + 1;
}

/** Among hosts that trust each other, more than half are enough. */
export function hasMajority<T>(voters: readonly T[], isAlive: (voter: T) => boolean): boolean {
  return 2 * voters.filter(isAlive).length > voters.length;
}
