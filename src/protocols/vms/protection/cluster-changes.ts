/** Keeps an operator from ending the protection of running VMs as a side effect of another change. */

import type { GroupChange } from '../../../ports/group/group.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { HostKnowledge } from '../procedure.ts';
import { PROTECTION_VOTERS_MIN } from './obstacles.ts';

/** Returns the change, or throws. */
export function refuseIfProtectionIsLost(
  change: GroupChange,
  { log, isProtected }: HostKnowledge,
): GroupChange {
  const voters = log().hosts.voters();
  const isSwitchToPbft = change.type === 'consensus' && change.engine === 'pbft';
  const leavesTooFewVoters =
    change.type === 'remove' &&
    voters.includes(change.host) &&
    voters.length === PROTECTION_VOTERS_MIN;
  if (!isSwitchToPbft && !leavesTooFewVoters) return change;
  const [first] = log()
    .list()
    .filter(({ vm }) => isProtected(vm));
  if (first === undefined) return change;
  const what = `"${first.vm}" is protected, which is impossible ${isSwitchToPbft ? 'under PBFT' : 'with two voters'}`;
  const alternative = isSwitchToPbft
    ? ''
    : 'Add another voter first, or use "dwcp group replace". ';
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: `${alternative}To go on without protection, first run: dwcp vm unprotect --all`,
  });
}
