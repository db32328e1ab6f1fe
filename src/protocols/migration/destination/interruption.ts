/**
 * Handles a link that breaks before the source has reported the VM frozen for switchover. The
 * destination keeps the received pages a little longer than the source waits for the link, so that
 * the source times out first and records the abort in the replicated log.
 */

import type { VmOwnership } from '../../../ports/ownership/types.ts';
import { DwcpError } from '../../../util/errors.ts';
import { keepsPagesOnAgentRestart } from '../types.ts';
import { beginDiscardingIncomingVm, failBeforeCommit } from './discard.ts';
import { canReuseReceivedMemory, onTransferLost } from './loss.ts';
import type { DestinationState } from './state.ts';

/**
 * How much longer than the source the destination waits for a broken link to recover. It gives the
 * source's abort time to arrive through the replicated log.
 */
const EXTRA_RECONNECT_GRACE_US = 10_000_000;
/**
 * How long to wait for a message after a reconnect. A restarted source first checks in the
 * replicated log that its migration is still valid.
 */
const RECONNECT_MESSAGE_TIMEOUT_US = 60_000_000;

export function onLinkDown(state: DestinationState, error: DwcpError, isRefusal: boolean): void {
  if (!state.canAbortUnilaterally) return;
  state.failure = error;
  // No page has arrived yet, so nothing is worth keeping.
  const hasNoPagesYet = state.phase === 'preparing' && !state.isReattaching;
  if (hasNoPagesYet || isRefusal || state.resumeGraceMs === 0)
    return beginDiscardingIncomingVm(state, error.message);
  state.logDecision('interrupted', `the migration waits for its link: ${error.message}`);
  awaitSourceReconnect(state);
}

export function awaitSourceReconnect(state: DestinationState): void {
  state.isLinkInterrupted = true;
  setReconnectGraceTimer(state, state.resumeGraceMs * 1000 + EXTRA_RECONNECT_GRACE_US);
}

export function onLinkRestored(state: DestinationState, peerRestarted: boolean): void {
  if (!state.isLinkInterrupted || !state.canAbortUnilaterally) return;
  if (peerRestarted) onTransferLost(state);
  // The link is back, but the source may have aborted the migration meanwhile. Keep a timeout
  // running until it sends a message.
  setReconnectGraceTimer(state, RECONNECT_MESSAGE_TIMEOUT_US);
}

function setReconnectGraceTimer(state: DestinationState, afterUs: number): void {
  state.emit({ type: 'setTimer', id: 'grace', atUs: state.nowUs + afterUs });
}

export function onReconnectGraceExpired(state: DestinationState): void {
  if (state.isLinkInterrupted && state.canAbortUnilaterally)
    beginDiscardingIncomingVm(state, `the source ${state.options.from} did not reconnect in time`);
}

/**
 * Handles the source's `reattach` message after a broken link: continues the migration, and repeats
 * our last message, which the source may have missed.
 */
export function onReattachRequest(state: DestinationState): void {
  // Fail if the source wants to continue a transfer whose received data this host has lost.
  const needsReplacementProcess =
    canReuseReceivedMemory(state) &&
    state.parameters !== null &&
    !keepsPagesOnAgentRestart(state.parameters);
  if ((state.phase === 'preparing' || needsReplacementProcess) && state.needsReattach) {
    const what = `the data received for "${state.guestName}" was lost while the link was down`;
    return failBeforeCommit(
      state,
      new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, { hint: 'Start the migration again.' }),
    );
  }
  if (state.isLinkInterrupted && !state.needsReattach) {
    state.isLinkInterrupted = false;
    state.failure = null;
    state.emit({ type: 'cancelTimer', id: 'grace' });
  }
  if (state.phase === 'receiving' && state.hasSentProcessStarted)
    return state.send({ type: 'started' });
  if (state.phase === 'loaded') return state.send({ type: 'loaded' });
  if (state.canAbortUnilaterally || state.phase !== 'discarding') return;
  const error = state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.progressText);
  state.send({ type: 'migrationFailed', error });
}

/**
 * Aborts when the replicated log shows that the source gave up, which works even if the source is
 * unreachable. A restarted host replays the whole log, so states before this migration's `prepare`
 * entry are ignored.
 */
export function onOwnershipApplied(state: DestinationState, vm: VmOwnership | null): void {
  const isPreparedInLog = vm?.migration?.migrationId === state.options.migrationId;
  if (isPreparedInLog) state.hasSeenPrepareEntry = true;
  // The `prepare` entry of a held migration may be compacted away before a restarted host sees it.
  const hasNewerEpoch = state.parameters?.isHeld === true && vm !== null && vm.epoch >= state.epoch;
  if (
    isPreparedInLog ||
    !(state.hasSeenPrepareEntry || hasNewerEpoch) ||
    !state.canAbortUnilaterally
  )
    return;
  // `failBeforeCommit` also notifies the source, whose copy of the replicated log may lag behind ours.
  failBeforeCommit(
    state,
    new DwcpError(
      'ERR_DWCP_CANCELLED',
      `migration ${state.options.migrationId} was aborted; "${state.guestName}" stays on ${state.options.from}`,
      { hint: 'See why with: dwcp events' },
    ),
  );
}
