/** Errors that tell an operator why a PBFT replica cannot answer. */

import { GROUP_IS_STUCK } from '../../ports/group/ownership.ts';
import { DwcpError } from '../../util/errors.ts';

export function stuck(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_STUCK', `${GROUP_IS_STUCK}: ${why}`, {
    hint: 'More voters are faulty, slow or of another version than the group bears: compare "dwcp status" and "dwcp evidence list" on each. What was proposed may still be applied later.',
  });
}

export function wentBack(self: string, witness: string, what: string): DwcpError {
  const message = `the data directory of "${self}" is an old copy: ${witness} has its signature under ${what}, which the directory does not know`;
  return new DwcpError('ERR_DWCP_STORAGE', message, {
    hint: `This host must not vote under its key any more. Start it with an empty data directory, and run "dwcp group add ${self}" on the other voters.`,
  });
}

export function diskFailed(reason: string): DwcpError {
  return new DwcpError('ERR_DWCP_STORAGE', `this member has stopped: ${reason}`, {
    hint: 'Mend the disk and start this host anew; the others go on while they are a quorum.',
  });
}

export function noHandOver(): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', 'nobody leads a group without trust for long', {
    hint: 'Its primary changes by itself when it is silent or slow.',
  });
}
