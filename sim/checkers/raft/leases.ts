import type { RaftChecker } from './checker.ts';
import { isOfMajority } from './majority.ts';

/**
 * Checks lease reads. A lease relies on a majority that refuses other candidates for one election
 * timeout after hearing the leader, each by its own clock (Raft thesis, 6.4.1). An expired lease
 * gives stale reads once another leader commits a write. A read must also include everything that
 * any replica has applied.
 */
export function leases(): RaftChecker {
  let newest = { id: 0, term: 0 };
  let applied = 0;
  return {
    name: 'leases',
    applied: (_replica, { index }) => {
      applied = Math.max(applied, index);
      return null;
    },
    elected: ({ id }, term) => {
      if (term > newest.term) newest = { id, term };
      return null;
    },
    leased: ({ leader: { id }, term, index, configuration, isProtectedBy }) => {
      const answered = `${id} answered by its lease of term ${term}`;
      if (term < newest.term) return `${answered}, and ${newest.id} leads term ${newest.term}`;
      if (index < applied) return `${answered} from ${index}, and ${applied} was applied`;
      if (isOfMajority(configuration, isProtectedBy)) return null;
      return `${answered}, and a majority would elect another`;
    },
  };
}
