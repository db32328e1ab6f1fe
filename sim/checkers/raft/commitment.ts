import type { Candidate, RaftChecker } from './checker.ts';
import { isOfMajority } from './majority.ts';

/**
 * Checks, at each commit, that no replica lacking the entry could still be elected. The other
 * checkers fail only once such a replica is elected, which takes many more faults.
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

/**
 * True if a majority in the candidate's own configuration has logs that are no more up to date than
 * its log.
 */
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
