import type { Configuration } from '../../../src/protocols/raft/data.ts';
import type { RaftChecker } from './checker.ts';

/**
 * Checks that a replica uses the newest configuration in its log, committed or not, even after a
 * truncation, a snapshot or a restart.
 */
export function membershipInForce(): RaftChecker {
  return {
    name: 'membership-in-force',
    counts: ({ id }, used, written) =>
      used === written || textOf(used) === textOf(written)
        ? null
        : `${id} counts by ${textOf(used)}, and its log says ${textOf(written)}`,
  };
}

function textOf({ voters, votersOutgoing, learners }: Configuration): string {
  return [voters, votersOutgoing, learners].map((ids) => `(${[...ids].sort().join(' ')})`).join('');
}
