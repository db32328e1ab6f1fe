/** The errors of a non-voting follower. */
import { DwcpError } from '../../../util/errors.ts';

/** The proposer retries after this error, on the replica that follows a promotion to voter. */
export function replicaReplacedError(): DwcpError {
  const what =
    'the outcome of the command is unknown: while it was pending, this host became a voter or its consensus service was stopped';
  return new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
    hint: 'Check with "dwcp status" whether the command took effect before you repeat it.',
  });
}

export function notVoterError(host: string, what: string): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', `"${host}" is not a voter, so it cannot ${what}`, {
    hint: `Make it a voter with: dwcp group add ${host}`,
  });
}
