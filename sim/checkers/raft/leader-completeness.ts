import type { RaftChecker } from './checker.ts';

interface Committed {
  /** The entry's term. */
  readonly term: number;
  /** The committing leader's term: older entries commit with an entry of that term. */
  readonly inTerm: number;
}

/**
 * Checks that a leader's log contains every entry committed in earlier terms (Raft, 5.4.3), and
 * that no replica votes for a candidate whose log is less up to date than its own (5.4.1).
 */
export function leaderCompleteness(): RaftChecker {
  const committed = new Map<number, Committed>();
  return {
    name: 'leader-completeness',
    committed: ({ leader, term: inTerm, from, through }) => {
      for (let index = from; index <= through; index += 1) {
        const term = leader.termAt(index);
        if (term !== null) committed.set(index, { term, inTerm });
      }
      return null;
    },
    granted: ({ id }, last, { from, lastIndex, lastTerm }) => {
      const isBehind = lastTerm < last.term || (lastTerm === last.term && lastIndex < last.index);
      if (!isBehind) return null;
      const own = `${last.index}:${last.term}`;
      return `${id} voted for ${from}, whose log ends in ${lastIndex}:${lastTerm}, before its own ${own}`;
    },
    elected: (leader, term) => {
      for (const [index, entry] of committed) {
        if (entry.inTerm >= term || index < leader.firstIndex) continue;
        if (leader.termAt(index) === entry.term) continue;
        return `${leader.id} leads term ${term} without ${index}:${entry.term}`;
      }
      return null;
    },
  };
}
