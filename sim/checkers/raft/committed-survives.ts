import { isOfMajority } from './majority.ts';
import type { RaftChecker } from './watch.ts';

/**
 * A leader counts an entry only when all could lose power and a majority would still have it, and only an entry
 * of its own term: a log with a newer last term can still push out an older entry (Raft, 5.4.2 and figure 8).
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
