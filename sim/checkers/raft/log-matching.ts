import type { Entry } from '../../../src/protocols/raft/data.ts';
import type { RaftChecker } from './checker.ts';
import { sameEntry } from './same-entry.ts';

interface Known {
  readonly entry: Entry;
  readonly previousTerm: number;
  /** An entry with the same index and another term. */
  readonly older: Known | null;
}

/**
 * Checks Log Matching: entries with the same index and term are equal on all replicas, and so are
 * all earlier entries.
 */
export function logMatching(): RaftChecker {
  /** Entries by index. An index nearly always has a single term. */
  const known = new Map<number, Known>();
  return {
    name: 'log-matching',
    wrote: ({ id }, entry, previousTerm) => {
      const { index, term } = entry;
      const newest = known.get(index) ?? null;
      let first = newest;
      while (first !== null && first.entry.term !== term) first = first.older;
      if (first === null) known.set(index, { entry, previousTerm, older: newest });
      else if (!sameEntry(first.entry, entry)) return `${id} has another entry ${index}:${term}`;
      else if (first.previousTerm !== previousTerm)
        return `${id} has another one before ${index}:${term}`;
      return null;
    },
  };
}
