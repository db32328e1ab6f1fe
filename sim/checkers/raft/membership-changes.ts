import type { RaftChecker } from './checker.ts';

/**
 * Checks that a leader changes the configuration only after it has committed an entry in its term.
 * Before that, it may not know of an older leader's change, and the two majorities need not overlap
 * (Raft thesis, 4.1, as corrected in 2015).
 */
export function membershipChanges(): RaftChecker {
  let committedTerm = 0;
  return {
    name: 'membership-changes',
    committed: ({ term }) => {
      committedTerm = Math.max(committedTerm, term);
      return null;
    },
    wrote: ({ id }, { kind, index, term }) =>
      kind === 'configuration' && term > committedTerm
        ? `${id} has a membership at ${index}:${term}, and nothing of term ${term} is committed`
        : null,
  };
}
