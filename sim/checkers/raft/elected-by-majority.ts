import type { RaftChecker } from './checker.ts';
import { isOfMajority } from './majority.ts';

/** A leader has the votes of a majority of its voters, in both halves of a joint membership. Learners do not count. */
export function electedByMajority(): RaftChecker {
  const votes = new Set<string>();
  return {
    name: 'elected-by-majority',
    promised: ({ id }, _durable, { term, vote }) => {
      votes.add(`${id} ${vote} ${term}`);
      return null;
    },
    won: ({ id }, term, configuration) =>
      isOfMajority(configuration, (voter) => voter === id || votes.has(`${voter} ${id} ${term}`))
        ? null
        : `${id} leads term ${term} without the votes of a majority`,
  };
}
