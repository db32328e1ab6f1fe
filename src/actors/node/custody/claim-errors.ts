/** Builds the error for a refused `dwcp vm claim`, with a hint on what the operator can do. */

import type { VmOwnership } from '../../../ports/ownership/types.ts';
import type { ClaimRefusal } from '../../../protocols/ownership/claim.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { claimOfOwnVmError } from '../../migration/shell.ts';

export function claimError(refusal: ClaimRefusal, { vm, owner }: VmOwnership): DwcpError {
  const claimCommand = shell`dwcp vm claim ${vm} --from ${owner} --host-is-fenced`;
  const claimIfOffHint = `The VM may run there. Only if "${owner}" is off too: ${claimCommand}`;
  const notOwnerError = (what: string, hint: string): DwcpError =>
    new DwcpError('ERR_DWCP_NOT_OWNER', what, { hint });
  switch (refusal.type) {
    case 'ownVm':
      return claimOfOwnVmError(vm);
    case 'otherOwner':
      return notOwnerError(
        `"${vm}" is owned by "${owner}", not by the host that you named as powered off`,
        claimIfOffHint,
      );
    case 'overtaken':
      return notOwnerError(
        `"${vm}" became owned by "${owner}" while the request to take it over was waiting`,
        claimIfOffHint,
      );
    case 'ambiguous':
      return notOwnerError(
        `"${vm}" was already claimed from "${refusal.absent}" by "${owner}"`,
        claimIfOffHint,
      );
    case 'stopped':
      return new DwcpError(
        'ERR_DWCP_GUEST_STATE',
        `"${vm}" was left with "${owner}": it was stopped, or may run outside the cluster`,
        { hint: `Once it runs nowhere, run "${claimCommand}", and then start or stop it.` },
      );
    case 'ownerAnswers':
      return notOwnerError(
        `"${vm}" is owned by "${owner}", whose agent answers: a VM can only be taken over from a host that is down`,
        'Migrate or stop the VM instead.',
      );
  }
}

export function unknownVmError(vm: string): DwcpError {
  return new DwcpError('ERR_DWCP_GUEST_UNKNOWN', `the cluster has no record of a VM "${vm}"`, {
    hint: 'No host owns it, so there is nothing to take over. Check the name, or start the VM.',
  });
}

export function staleLocalCopyError({ vm, owner }: VmOwnership): DwcpError {
  const what = `cannot take over the VM yet: this host still has an outdated process of "${vm}", left from before the VM moved to "${owner}"`;
  return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
    hint: 'The agent kills it once the cluster has a quorum. Claim again when "dwcp vm list" no longer shows it.',
  });
}

export function discardResumeConflictError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_USAGE',
    'cannot both discard and resume the paused VM process that a migration left on this host',
    {
      hint: 'Give --discard-copy or --resume-copy.',
    },
  );
}
