import { isOfMajority } from './majority.ts';
import type { Candidate, RaftChecker } from './watch.ts';

/**
 * No candidate can be elected without a committed entry. This rule fails at the commit. The other
 * rules fail only once the wrong candidate is elected, which takes many more faults.
 */
export function commitment(): RaftChecker {
  return {
    name: 'commitment',
    committed: ({ leader, through, candidates }) => {
      const term = leader.termAt(through);
      for (const candidate of candidates) {
        const { replica } = candidate;
        if (through < replica.firstIndex || replica.termAt(through) === term) continue;
        if (!couldWin(candidate, candidates)) continue;
        return `${leader.id} committed ${through}:${term}, and ${replica.id} could be elected without it`;
      }
      return null;
    },
  };
}

/** Judges by the candidate's own membership and by the ends of all logs. */
function couldWin(candidate: Candidate, all: readonly Candidate[]): boolean {
  const { configuration, replica } = candidate;
  if (!configuration.voters.has(replica.id)) return false;
  const grants = new Set(
    all.filter((voter) => reaches(candidate, voter)).map((voter) => voter.replica.id),
  );
  return isOfMajority(configuration, (id) => grants.has(id));
}

function reaches({ last }: Candidate, voter: Candidate): boolean {
  if (last.term !== voter.last.term) return last.term > voter.last.term;
  return last.index >= voter.last.index;
}
