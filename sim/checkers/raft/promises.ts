import type { RaftChecker } from './watch.ts';

/**
 * A voter gives no new vote within an election time-out of hearing a leader, or of a restart. Leases rest on this
 * promise. Only a leader's hand-over releases a voter.
 */
export function promises(): RaftChecker {
  return {
    name: 'promises',
    voted: ({ id }, { from, term, transfer }, owedUs) =>
      owedUs > 0 && !transfer
        ? `${id} voted for ${from} in term ${term}, ${owedUs} us before its promise ended`
        : null,
  };
}
