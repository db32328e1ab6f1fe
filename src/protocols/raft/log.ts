/**
 * The log above its compacted part, in memory. Its upper end is unstable: known here, not yet
 * durable. Nothing is acknowledged, counted or applied before it is stable.
 *
 *   ...compacted | first ........ stable | ....... last
 *                 durable, may be sent    being written
 */
import { assert } from '../../util/assert.ts';
import type { Entry, LogIndex, Term } from './data.ts';
import { entryBytes } from './entry-size.ts';

export interface LogPosition {
  readonly index: LogIndex;
  readonly term: Term;
}

/** Whether a log that ends at `last` is at least as up-to-date as one that ends at `other`. */
export function isAtOrBeyond(last: LogPosition, other: LogPosition): boolean {
  return last.term > other.term || (last.term === other.term && last.index >= other.index);
}

export class RaftLog {
  #lastCompacted: LogPosition;
  #entries: Entry[] = [];
  #totalEntryBytes = 0;
  /** The log is durable up to this index. Never above `lastIndex`. */
  stableIndex: LogIndex;

  constructor(base: LogPosition, entries: readonly Entry[]) {
    this.#lastCompacted = base;
    this.stableIndex = base.index;
    this.append(entries);
    this.stableIndex = this.lastIndex;
  }

  get firstIndex(): LogIndex {
    return this.#lastCompacted.index + 1;
  }
  get lastIndex(): LogIndex {
    return this.#lastCompacted.index + this.#entries.length;
  }
  get lastTerm(): Term {
    return this.#entries.at(-1)?.term ?? this.#lastCompacted.term;
  }
  get bytes(): number {
    return this.#totalEntryBytes;
  }

  /** Null if the entry has been compacted or does not exist yet. */
  termAt(index: LogIndex): Term | null {
    if (index === this.#lastCompacted.index) return this.#lastCompacted.term;
    return this.#entries[index - this.#lastCompacted.index - 1]?.term ?? null;
  }

  at(index: LogIndex): Entry {
    const entry = this.#entries[index - this.#lastCompacted.index - 1];
    assert(entry !== undefined, 'the entry is in the log');
    return entry;
  }

  matches(index: LogIndex, term: Term): boolean {
    return this.termAt(index) === term;
  }

  /** Whether a log that ends at (index, term) is at least as up-to-date as ours. */
  isNoNewerThan(index: LogIndex, term: Term): boolean {
    return isAtOrBeyond({ index, term }, { index: this.lastIndex, term: this.lastTerm });
  }

  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      // These messages are constants, so that no string is built for every appended entry.
      assert(entry.index === this.lastIndex + 1, 'entries are contiguous');
      assert(entry.term >= this.lastTerm, 'terms never go down');
      this.#entries.push(entry);
      this.#totalEntryBytes += entryBytes(entry);
    }
  }

  /** Drops the entries from `index` on, because they conflict with the leader's log. */
  truncate(index: LogIndex): void {
    assert(index >= this.firstIndex && index <= this.lastIndex, `${index} can be truncated`);
    for (const dropped of this.#entries.splice(index - this.firstIndex)) {
      this.#totalEntryBytes -= entryBytes(dropped);
    }
    this.stableIndex = Math.min(this.stableIndex, index - 1);
  }

  compact(throughIndex: LogIndex): void {
    const term = this.termAt(throughIndex);
    assert(term !== null && throughIndex <= this.stableIndex, `${throughIndex} is stable`);
    for (const dropped of this.#entries.splice(0, throughIndex - this.#lastCompacted.index)) {
      this.#totalEntryBytes -= entryBytes(dropped);
    }
    this.#lastCompacted = { index: throughIndex, term };
  }

  /** Replaces the whole log with a snapshot, which is not durable yet. */
  reset(base: LogPosition): void {
    this.#lastCompacted = base;
    this.#entries = [];
    this.#totalEntryBytes = 0;
    this.stableIndex = 0;
  }

  /** Entries `from..to`, limited to `bytesMax`. Returns at least one, to guarantee progress. */
  slice(from: LogIndex, to: LogIndex, bytesMax: number): readonly Entry[] {
    const start = from - this.firstIndex;
    const end = Math.min(to, this.lastIndex) - this.#lastCompacted.index;
    assert(start >= 0, 'the entries are not compacted');
    let bytes = 0;
    let stop = start;
    for (; stop < end; stop += 1) {
      const entry = this.#entries[stop];
      assert(entry !== undefined, 'the log has no gap');
      bytes += entryBytes(entry);
      if (stop > start && bytes > bytesMax) break;
    }
    return this.#entries.slice(start, stop);
  }

  /**
   * The highest position at or below `index` whose term is at most `term`. No later entry can match
   * a log that has `term` at `index`. This lets conflict resolution skip whole terms instead of
   * probing entry by entry.
   */
  lastPossibleMatch(index: LogIndex, term: Term): LogPosition {
    let at = Math.min(index, this.lastIndex);
    for (; at >= this.#lastCompacted.index; at -= 1) {
      const localTerm = this.termAt(at);
      assert(localTerm !== null, 'the log has no gap');
      if (localTerm <= term) return { index: at, term: localTerm };
    }
    // The match lies in the compacted prefix, so the follower will need a snapshot.
    return { index: at, term: 0 };
  }
}
