/**
 * Decides whether the source may resume its paused copy of a migrated VM, after an operator has
 * taken the VM back from the destination. If the VM ran there, the copy's memory is older than the
 * disks. The replicated log normally records that the VM ran, but the destination may have died
 * before reporting it.
 */
import type { VmHistory } from '../../../ports/ownership/history.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import type { SourceState } from './state.ts';

/**
 * Whether the operator must choose between resuming and discarding the source's paused copy of a VM
 * that may have run on the destination. A VM without writable disks needs no choice, because no
 * disk can be newer than its memory.
 */
export function needsResumeOrDiscardChoice({
  vmHistory,
  options,
  mayResumeFrozenCopy,
  hasNeverRunAtDestination,
  isFrozenProcessGone,
  mayHaveWritableDisks,
}: SourceState): boolean {
  if (mayResumeFrozenCopy || hasNeverRunAtDestination || isFrozenProcessGone) return false;
  const hasResumedHere = (vmHistory?.ranEpoch ?? 0) > options.parameters.epoch;
  const hasDisks = mayHaveWritableDisks || (vmHistory !== null && hasLoggedDisks(vmHistory));
  return hasDisks && !hasResumedHere;
}

function hasLoggedDisks({ unreportedOn, images }: VmHistory): boolean {
  return unreportedOn !== null || images.some(({ drive }) => drive !== null);
}

/**
 * Whether the destination's error proves that the VM never ran there: its process refused to
 * resume, or died first. Not in post-copy, where the VM runs before all of its memory has arrived.
 */
export function provesNeverRanAtDestination(state: SourceState, { code }: DwcpError): boolean {
  const isProcessError = code === 'ERR_DWCP_QMP' || code === 'ERR_DWCP_GUEST_FAILED';
  return isProcessError && state.isPastNoReturn && !state.isPostcopy;
}

export function awaitResumeOrDiscardChoice(state: SourceState): void {
  const error = frozenCopyUndecidedError(state.options.parameters.guestName);
  state.awaitsResumeOrDiscardChoice = true;
  state.isCommitted = false;
  state.failure = error;
  state.cancelTimer('outcome');
  state.enterPhase('outcomeUnknown', `${error.message}. ${error.hint}`);
}

/** Also for a stopped VM, whose copy is only its files. */
export function frozenCopyUndecidedError(vm: string): DwcpError {
  const discard = shell`dwcp vm claim ${vm} --host-is-fenced --discard-copy`;
  const resume = shell`dwcp vm claim ${vm} --host-is-fenced --resume-copy`;
  const what = `the copy of "${vm}" that a migration left on this host must not run yet: it is unknown whether the VM ran at its destination and wrote to its disks`;
  return new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
    hint: `To boot it from its disks: ${discard}, then start it. Only if the VM never ran at the destination: ${resume}`,
  });
}
