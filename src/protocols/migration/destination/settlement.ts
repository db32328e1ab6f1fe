/**
 * The destination's last steps: replace the arrival record with the VM's record, and wait for the
 * verification.
 */
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { recordKey } from '../types.ts';
import type { DestinationState } from './state.ts';
import type { DestinationResult } from './types.ts';

/** Ends the session if the source never sends the digests to verify. */
const COMPARE_TIMEOUT_US = 180_000_000;

/** The arrival record is removed only once the VM record is durable or the process is gone. */
export function afterGuestRecord(state: DestinationState, outcome: Outcome<unknown>): void {
  if (!state.isCompared) awaitComparison(state);
  if (outcome.ok || state.isGone) return forgetArrival(state);
  state.isRecordSettled = true;
  finishWhenCompared(state);
}

/** Restarts the timeout. Called for every block, because a large disk takes long. */
export function awaitComparison(state: DestinationState): void {
  const atUs = state.nowUs + COMPARE_TIMEOUT_US;
  state.emit({ type: 'setTimer', id: 'compare', atUs });
}

export function forgetArrival(state: DestinationState): void {
  const key = recordKey('arrival', state.options.migrationId);
  state.emit({ type: 'forget', token: 'arrivalForgotten', key });
}

/** A record that could not be removed is settled when the agent next starts. */
export function arrivalForgotten(state: DestinationState, outcome: Outcome<void>): void {
  if (!outcome.ok) state.note('record kept', outcome.error.message);
  if (state.phase === 'discarding') return finish(state, resultOf(state));
  state.isRecordSettled = true;
  finishWhenCompared(state);
}

/** Called when the verification has completed or was abandoned. */
export function comparisonOver(state: DestinationState): void {
  state.isCompared = true;
  finishWhenCompared(state);
}

/**
 * Sends `resumed`. If the last acknowledgement was lost, only `isWhole` tells the source that all
 * pages arrived.
 */
export function sayRuns(state: DestinationState): void {
  state.send({ type: 'resumed', isWhole: !state.awaitsMemory && state.failure === null });
}

export function finishWhenCompared(state: DestinationState): void {
  if (state.phase !== 'committed' || !state.isRecordSettled || state.awaitsMemory) return;
  if (state.isCompared || state.resumeFailed) finish(state, resultOf(state));
}

export function finish(state: DestinationState, result: DestinationResult): void {
  state.emit({ type: 'cancelTimer', id: 'compare' });
  state.emit({ type: 'cancelTimer', id: 'propose' });
  if (state.hasIncomingRecord) {
    const key = recordKey('incoming', state.options.migrationId);
    state.emit({ type: 'forget', token: 'incomingForgotten', key });
  }
  state.phase = 'finished';
  state.emit({ type: 'finished', result });
}

function resultOf(state: DestinationState): DestinationResult {
  if (state.phase !== 'committed' || state.resumeFailed) {
    const error = state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.reason);
    return { type: 'refused', error };
  }
  const { comparedPages, differentPages } = state;
  return { type: 'received', comparedPages, differentPages };
}
