import type { RaftChecker } from './checker.ts';

/**
 * Checks that a voter grants no new vote within an election timeout of hearing a leader or of
 * restarting. Leases rely on this promise. Only a leadership transfer lifts it.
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
