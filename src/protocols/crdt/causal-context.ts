/** The set of writes that a replica has seen, including removed ones. This replaces tombstones. */

/** Names one write: the replica that made it, and that replica's count of writes, from 1 on. */
export type Dot = readonly [replica: string, count: number];

/** The writes of one replica that are numbered `first` to `last`, both included. */
export type DotRange = readonly [replica: string, first: number, last: number];

export function compareDots([a, countA]: Dot, [b, countB]: Dot): number {
  if (a === b) return countA - countB;
  return a < b ? -1 : 1;
}

export class CausalContext {
  /**
   * Each replica's ranges, sorted and non-adjacent. There are several only if deltas are missing.
   */
  readonly #rangesByReplica = new Map<string, readonly DotRange[]>();

  constructor(ranges: readonly DotRange[] = []) {
    for (const range of ranges) this.add(range);
  }

  has([replica, count]: Dot): boolean {
    return this.#rangesOf(replica).some(([, first, last]) => first <= count && count <= last);
  }

  lastCountOf(replica: string): number {
    return this.#rangesOf(replica).at(-1)?.[2] ?? 0;
  }

  add([replica, first, last]: DotRange): void {
    const knownRanges = this.#rangesOf(replica);
    const before = knownRanges.filter(([, , end]) => end < first - 1);
    const after = knownRanges.filter(([, start]) => start > last + 1);
    const touchingRanges = knownRanges.slice(before.length, knownRanges.length - after.length);
    const mergedRange: DotRange = [
      replica,
      Math.min(first, touchingRanges[0]?.[1] ?? first),
      Math.max(last, touchingRanges.at(-1)?.[2] ?? last),
    ];
    this.#rangesByReplica.set(replica, [...before, Object.freeze(mergedRange), ...after]);
  }

  /** The ranges in canonical order, so that equal contexts give equal lists. */
  ranges(): readonly DotRange[] {
    return [...this.#rangesByReplica.keys()].sort().flatMap((replica) => this.#rangesOf(replica));
  }

  #rangesOf(replica: string): readonly DotRange[] {
    return this.#rangesByReplica.get(replica) ?? [];
  }
}
