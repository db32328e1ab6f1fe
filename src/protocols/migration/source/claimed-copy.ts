/**
 * The frozen copy of a VM that an operator has claimed back from its destination. If the VM ran there, the copy's memory
 * is older than the disks. The log knows when it did run, but the destination may have died before it could say so.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shellWord } from '../../../util/input/name.ts';
import type { SourceState } from './state.ts';

/** True when only the operator can say whether the copy may run. Without writable disks, resuming loses nothing more. */
export function needsChoice({
  history,
  options,
  mayResume,
  hasNeverRunThere,
}: SourceState): boolean {
  if (history === null || mayResume || hasNeverRunThere || options.isGone) return false;
  const hasResumedHere = history.ranEpoch > options.terms.epoch;
  const hasDisks =
    history.unreportedOn !== null || history.images.some(({ drive }) => drive !== null);
  return hasDisks && !hasResumedHere;
}

/** Only a process that refused to resume, or died before it could, proves that. A post-copy guest runs before it is whole. */
export function provesNeverRan(state: SourceState, { code }: DwcpError): boolean {
  const isOfProcess = code === 'ERR_DWCP_QMP' || code === 'ERR_DWCP_GUEST_FAILED';
  return isOfProcess && state.isPastNoReturn && !state.isPostcopy;
}

export function awaitChoice(state: SourceState): void {
  const error = undecidedCopy(state.options.terms.guestName);
  state.isAwaitingChoice = true;
  state.isCommitted = false;
  state.failure = error;
  state.cancelTimer('outcome');
  state.enter('outcomeUnknown', `${error.message}. ${error.hint}`);
}

export function undecidedCopy(vm: string): DwcpError {
  const claim = `dwcp vm claim ${shellWord(vm)} --host-is-fenced`;
  const what = `the copy of "${vm}" stays frozen: nobody knows whether the VM ran at its destination and wrote to its disks`;
  return new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
    hint: `To boot it from its disks: ${claim} --discard-copy, then start it. Only if it never ran there: ${claim} --resume-copy`,
  });
}
