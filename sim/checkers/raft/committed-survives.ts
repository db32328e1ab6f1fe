import type { RaftChecker } from './checker.ts';
import { isOfMajority } from './majority.ts';

/**
 * Checks that a leader commits only entries that are durable on a majority, and only by counting an
 * entry of its own term. An older entry can still be overwritten by a log with a newer last term
 * (Raft, 5.4.2 and figure 8).
 */
export function committedSurvives(): RaftChecker {
  return {
    name: 'committed-survives',
    committed: ({ leader, term, through, configuration, isDurableOn }) => {
      const entryTerm = leader.termAt(through);
      if (entryTerm !== term) return `${leader.id} counted ${through}:${entryTerm} in term ${term}`;
      if (isOfMajority(configuration, (id) => isDurableOn(id, through, term))) return null;
      return `${leader.id} counted ${through}, which is durable on no majority`;
    },
  };
}
