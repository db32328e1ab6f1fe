/**
 * Post-copy, the last resort when pre-copy does not converge: the VM runs on the destination before
 * all of its memory is there. The pause, the freeze record and the commit happen as in any
 * migration, and only then does QEMU start post-copy. After that no abort is possible, and losing
 * either host loses the VM. The source QEMU only serves pages, and is killed once the last page has
 * arrived.
 *
 * Phases: precopy, freezing, persistingFreeze, frozen, switching, postcopy, releasing.
 */
import { DwcpError, type Outcome, succeeded } from '../../../util/errors.ts';
import {
  askWhetherVmResumed,
  awaitPeerResumeConfirmation,
  enterResumeUnconfirmed,
  OUTCOME_QUERY_RETRY_US,
} from './confirmation.ts';
import { setReconnectGraceTimer } from './interruption.ts';
import { destroySource } from './settlement.ts';
import type { SourceState } from './state.ts';

/**
 * Pauses the VM for a post-copy switchover. Unlike in pre-copy, the QEMU process is not frozen with
 * SIGSTOP, because it must keep serving pages.
 */
export function pauseForPostcopy(state: SourceState, reason: string): void {
  state.isPostcopy = true;
  state.vmPausedAtUs = state.nowUs;
  state.enterPhase('freezing', reason);
  setReconnectGraceTimer(state);
  state.pendingOperation = 'freezeForSwitchover';
  state.emit({ type: 'stopForPostcopy' });
}

/**
 * Starts post-copy once the replicated log names the destination as the owner. The VM now depends
 * on both hosts.
 */
export function startPostcopyTransfer(state: SourceState): void {
  const { to } = state.options;
  state.enterPhase('switching', `${to} owns the VM, sending the device state`);
  state.logDecision('postcopy', 'post-copy has begun; until it ends, the VM needs both hosts');
  state.pendingOperation = 'postcopy';
  state.emit({ type: 'postcopy' });
  if (state.options.isRestoredFrozen) askWhetherVmResumed(state);
  if (state.hasPeerResumedVm) return onRunningAtDestination(state);
  // The destination may have failed before this host saw the commit. It says so again only if asked.
  state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
}

/**
 * The destination has confirmed that the VM runs there. The source's copy of the VM is now stale
 * and must never run again.
 */
export function onRunningAtDestination(state: SourceState): void {
  const { to } = state.options;
  state.failure = null;
  if (state.areAllPagesDelivered) return destroySource(state);
  state.enterPhase(
    'postcopy',
    `post-copy: the VM runs at ${to} and fetches its remaining memory from the source`,
  );
  // If the post-copy stream broke before the destination confirmed that the VM runs, handle that
  // error again in the new phase.
  if (state.postcopyError !== null) onPostcopyBroken(state, state.postcopyError);
}

export function onPostcopyDone(state: SourceState, outcome: Outcome<void>): void {
  if (!outcome.ok) return onPostcopyBroken(state, outcome.error);
  state.areAllPagesDelivered = true;
  state.logDecision('postcopy', 'the last page is at the destination');
  if (state.phase === 'postcopy') return destroySource(state);
  if (state.phase === 'switching') awaitPeerResumeConfirmation(state);
}

/**
 * Handles a failure of the post-copy stream or of either end. It never makes a host resume the VM.
 */
export function onPostcopyBroken(state: SourceState, error: DwcpError): void {
  state.postcopyError = error;
  if (state.phase === 'switching') {
    state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
    return enterResumeUnconfirmed(state, error.message);
  }
  if (state.phase !== 'postcopy' || completeIfDestinationHasAllPages(state)) return;
  state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
  const { parameters, to } = state.options;
  const message = `post-copy was interrupted, so "${parameters.guestName}" runs at ${to} without all of its memory: ${error.message}`;
  const hint =
    'The missing pages are in the paused source process, which is kept. Keep both hosts up and restore the link between them: if either host fails, the VM is lost.';
  state.failure = new DwcpError('ERR_DWCP_GUEST_FAILED', message, { hint });
  state.enterPhase('postcopy', `${message}. ${hint}`);
}

/**
 * Completes a broken post-copy if the destination reports that it has all pages. The receiver
 * closes after the last page, so a cut link can lose just the final acknowledgement.
 */
export function completeIfDestinationHasAllPages(state: SourceState): boolean {
  if (state.postcopyError === null || !state.hasPeerReceivedAllPages) return false;
  state.failure = null;
  // Stop waiting for the hypervisor to report the end of post-copy: its stream broke, so it never
  // will.
  if (state.pendingOperation === 'postcopy') state.pendingOperation = null;
  onPostcopyDone(state, succeeded(undefined));
  return true;
}

export function keepQueryingDestination(state: SourceState): void {
  // Only a restarted agent that found no process gives up. `isFrozenProcessGone` also covers an exit just
  // before the destination resumed, when the post-copy stream may still report its end.
  if (state.phase === 'postcopy' && state.options.isFrozenProcessGone)
    return failPostcopyAfterSourceExit(state);
  askWhetherVmResumed(state);
  state.setTimer('outcome', OUTCOME_QUERY_RETRY_US);
}

/**
 * Ends an interrupted post-copy whose source process is gone, so that no page is left to keep. The
 * destination may have received them all, but has not said so when asked.
 */
function failPostcopyAfterSourceExit(state: SourceState): void {
  const { parameters, to } = state.options;
  const what = `the source process of "${parameters.guestName}" ended during post-copy, and it is unknown whether all of its memory had reached ${to}`;
  state.failure = new DwcpError('ERR_DWCP_OUTCOME_UNKNOWN', what, {
    hint: `If the VM hangs on ${to}, stop it and start it again from its disks.`,
  });
  state.isVmLostOrReassigned = true;
  if (state.pendingOperation === 'postcopy') state.pendingOperation = null;
  destroySource(state);
}

/**
 * Continues post-copy after the link is back. The page transfer resumes by itself, but the
 * destination must be asked to resend any lost bytes of QEMU's return path, such as page requests.
 */
export function continuePostcopy(state: SourceState): void {
  state.send({ type: 'reattach' });
  askWhetherVmResumed(state);
}

/**
 * Whether the VM has run on the destination while pages are missing, so that no host has a complete
 * copy.
 */
export function isDestinationMissingPages({
  isPostcopy,
  areAllPagesDelivered,
  hasPeerResumedVm,
}: SourceState): boolean {
  return isPostcopy && hasPeerResumedVm && !areAllPagesDelivered;
}
