/**
 * Waits for the destination's process to start.
 *
 * A destination may accept pages while its process is still starting, and can then still refuse the
 * VM. So the source sends one round, and does nothing that the VM would notice until `started`.
 */

import { SLOW_PROCESS_WAIT_MS_MAX } from '../../../ports/vmm/progress.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { RoundRateSample } from '../round-rate.ts';
import { startNextRound } from './rounds.ts';
import { PREPARE_TIMEOUT_US, prepareTimeoutUs, type SourceState, timeoutError } from './state.ts';

const WAITING_FOR_START_TEXT = 'waiting for the process of the VM to start at the destination';

export function awaitPeerProcessStart(state: SourceState, round: RoundRateSample): void {
  state.convergenceLadder.recordRate(round);
  state.progressText = WAITING_FOR_START_TEXT;
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
}

/** Restarts the timeout, but not for ever: the destination may be faulty. */
export function onPeerStartProgress(state: SourceState): void {
  const awaitsPrepareReply = state.phase === 'preparing' || state.phase === 'reattaching';
  if (!awaitsPrepareReply && !state.isPeerProcessStarting) return;
  state.peerStartSlowSinceUs ??= state.nowUs;
  if (state.nowUs - state.peerStartSlowSinceUs > SLOW_PROCESS_WAIT_MS_MAX * 1000) return;
  if (state.phase === 'preparing') state.progressText = WAITING_FOR_START_TEXT;
  state.setTimer('prepare', prepareTimeoutUs(state.options.parameters));
}

export function prepareTimeoutError({
  options: { to, parameters },
  peerStartSlowSinceUs,
}: SourceState): DwcpError {
  if (peerStartSlowSinceUs === null)
    return timeoutError(`${to} did not answer the preflight check in time`);
  return timeoutError(
    `the process of "${parameters.guestName}" did not finish starting on ${to} in time`,
  );
}

export function onPeerProcessStarted(state: SourceState): void {
  if (!state.isPeerProcessStarting) return;
  state.isPeerProcessStarting = false;
  state.peerStartSlowSinceUs = null;
  if (state.phase !== 'precopy') return;
  state.cancelTimer('prepare');
  if (state.pendingOperation === null) startNextRound(state);
}
