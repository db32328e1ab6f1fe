/**
 * Waits for the destination's process to start.
 *
 * A destination may accept pages while its process is still starting, and can then still refuse the
 * VM. So the source sends one round, and does nothing that the VM would notice until `started`.
 */

import { PROGRESS_MS_MAX } from '../../../ports/vmm/progress.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { WireRate } from '../ladder.ts';
import { nextRound } from './rounds.ts';
import { PREPARE_TIMEOUT_US, prepareTimeoutUs, type SourceState, timeoutError } from './state.ts';

const WAITING_FOR_START_TEXT = 'waiting for the process of the VM to start at the destination';

export function awaitStart(state: SourceState, round: WireRate): void {
  state.ladder.recordRate(round);
  state.reason = WAITING_FOR_START_TEXT;
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
}

/** Restarts the timeout, but not for ever: the destination may be faulty. */
export function onPeerProgress(state: SourceState): void {
  const isAsking = state.phase === 'preparing' || state.phase === 'reattaching';
  if (!isAsking && !state.isPeerStarting) return;
  state.peerSlowSinceUs ??= state.nowUs;
  if (state.nowUs - state.peerSlowSinceUs > PROGRESS_MS_MAX * 1000) return;
  if (state.phase === 'preparing') state.reason = WAITING_FOR_START_TEXT;
  state.setTimer('prepare', prepareTimeoutUs(state.options.terms));
}

export function prepareTimeoutError({
  options: { to, terms: parameters },
  peerSlowSinceUs,
}: SourceState): DwcpError {
  if (peerSlowSinceUs === null)
    return timeoutError(`${to} did not answer the preflight check in time`);
  return timeoutError(
    `the process of "${parameters.guestName}" did not finish starting on ${to} in time`,
  );
}

export function onPeerStarted(state: SourceState): void {
  if (!state.isPeerStarting) return;
  state.isPeerStarting = false;
  state.peerSlowSinceUs = null;
  if (state.phase !== 'precopy') return;
  state.cancelTimer('prepare');
  if (state.pendingOperation === null) nextRound(state);
}
