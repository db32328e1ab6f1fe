/**
 * Restarts a QEMU migration after either agent died. The source repeats `prepareRequest`, and a new
 * destination QEMU either reuses the previous QEMU's memory or receives all memory again.
 */
import type { Outcome } from '../../../util/errors.ts';
import { keepsPagesOnAgentRestart } from '../types.ts';
import { prepareIncomingVm } from './arrival.ts';
import { failBeforeCommit, onDiscardDone } from './discard.ts';
import { onReattachRequest } from './interruption.ts';
import { canReuseReceivedMemory, discardVmForStartOver } from './loss.ts';
import { resumeIncoming } from './reattach.ts';
import type { DestinationState } from './state.ts';

/** Handles a repeated `prepareRequest` for a migration that is already in progress here. */
export function onRepeatedPrepareRequest(state: DestinationState): void {
  if (state.phase === 'discarding') return onReattachRequest(state);
  const { parameters } = state;
  if (!state.canAbortUnilaterally || parameters === null || keepsPagesOnAgentRestart(parameters))
    return;
  state.isLinkInterrupted = false;
  state.failure = null;
  state.emit({ type: 'cancelTimer', id: 'grace' });
  // An earlier request is still being prepared, and its reply answers this request too.
  if (state.pendingOperation === 'prepareIncoming') return;
  if (canReuseReceivedMemory(state)) return resumeIncoming(state, parameters);
  state.isStartOverRequested = true;
  // The destination QEMU may have loaded part of the previous stream, so it is replaced.
  if (state.phase !== 'preparing') discardVmForStartOver(state);
  beginNextAttemptIfReady(state);
}

/** Called when the previous attempt's destination QEMU has been removed. */
export function onPreviousAttemptRemoved(state: DestinationState, outcome: Outcome<void>): void {
  state.pendingOperation = null;
  if (state.isDiscardRequested) return onDiscardDone(state, outcome);
  if (!outcome.ok) return failBeforeCommit(state, outcome.error);
  beginNextAttemptIfReady(state);
}

function beginNextAttemptIfReady(state: DestinationState): void {
  if (!state.isStartOverRequested || state.pendingOperation !== null || state.parameters === null)
    return;
  state.isStartOverRequested = false;
  state.startOverCount += 1;
  prepareIncomingVm(state, state.parameters);
}
