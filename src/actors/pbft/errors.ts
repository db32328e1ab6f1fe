/** Errors that tell an operator why a PBFT replica cannot answer. */

import { CLUSTER_STUCK_TEXT } from '../../ports/group/ownership.ts';
import { DwcpError } from '../../util/errors.ts';
import { KEEP_OLD_DATA_DIRECTORY_HINT } from '../../util/hints.ts';

export function clusterStuckError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_STUCK', `${CLUSTER_STUCK_TEXT}: ${why}`, {
    hint: 'More voters are faulty, slow or on another version than the cluster tolerates. Compare "dwcp status" and "dwcp evidence list" on each. The request may still be applied later.',
  });
}

export function directoryRolledBackError(
  self: string,
  reportingHost: string,
  what: string,
): DwcpError {
  const message = `the data directory of "${self}" is an old copy, such as a restored backup: it has no record of a consensus message that ${reportingHost} holds with the signature of "${self}" (${what})`;
  return new DwcpError('ERR_DWCP_STORAGE', message, {
    hint: `This host has lost track of its earlier votes, so it must not vote with its current key again. Start it with an empty data directory, and run "dwcp group add ${self}" on the other voters. ${KEEP_OLD_DATA_DIRECTORY_HINT}`,
  });
}

export function diskFailedError(reason: string): DwcpError {
  return new DwcpError('ERR_DWCP_STORAGE', `this host's consensus service has stopped: ${reason}`, {
    hint: 'Fix the disk and restart the agent. The other hosts continue as long as they have a quorum.',
  });
}

export function noLeadershipTransferError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'leadership cannot be transferred under consensus "pbft"',
    {
      hint: 'No action is needed: the leader is replaced automatically when it is unreachable or slow.',
    },
  );
}
