/**
 * The destination's steps from the source's first request until the VM is ready to run: reserve
 * memory, receive the pages, and load the VM's state.
 */

import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { SlowProcessReport } from '../../../ports/vmm/progress.ts';
import { assert } from '../../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../../util/errors.ts';
import { admissionRefusedError, outdatedDigestsError } from '../errors.ts';
import { parametersForAttempt } from '../page-space.ts';
import {
  keepsPagesOnAgentRestart,
  type MigrationParameters,
  survivesAgentRestart,
} from '../types.ts';
import { storeArrivalRecord } from './commit.ts';
import { discardIncomingVmNow, failBeforeCommit } from './discard.ts';
import { onPostcopyMemoryDone } from './postcopy.ts';
import { askEmbedderThenOpenIncoming } from './program.ts';
import { recordIncomingMigration } from './reattach.ts';
import { finishMigration } from './settlement.ts';
import type { DestinationState } from './state.ts';
import type { PreparedGuest } from './types.ts';

export function prepareIncomingVm(state: DestinationState, parameters: MigrationParameters): void {
  state.enterPhase('preparing', 'reserving memory for the VM');
  if (parameters.digestKey === undefined)
    return onIncomingPrepared(state, failed(outdatedDigestsError()));
  askEmbedderThenOpenIncoming(state, {
    type: 'prepareIncoming',
    parameters: parametersForAttempt(parameters, state.startOverCount),
  });
}

export function onEmbedderPrepareDone(state: DestinationState, outcome: Outcome<void>): void {
  const effect = state.effectAwaitingEmbedder;
  assert(effect !== null, 'the program was asked');
  state.effectAwaitingEmbedder = null;
  if (!outcome.ok) return onIncomingPrepared(state, outcome);
  if (!state.isDiscardRequested) return state.emit(effect);
  onIncomingPrepared(
    state,
    failed(state.failure ?? new DwcpError('ERR_DWCP_CANCELLED', state.progressText)),
  );
}

export function onIncomingPrepared(state: DestinationState, outcome: Outcome<PreparedGuest>): void {
  state.pendingOperation = null;
  const { parameters } = state;
  // When continuing an interrupted migration, the partly received VM still exists on this host, so
  // a failure must also discard it.
  const hasReceivedPages = state.isReattaching && state.keepsPagesOnInterruption;
  if (!outcome.ok && hasReceivedPages) {
    return state.isDiscardRequested
      ? discardIncomingVmNow(state)
      : failBeforeCommit(state, outcome.error);
  }
  if (!outcome.ok) {
    if (!state.isDiscardRequested) {
      state.send({ type: 'prepareReply', outcome: withHostNamesInError(state, outcome) });
    }
    return finishMigration(state, { type: 'refused', error: state.failure ?? outcome.error });
  }
  const { endpoint, pages } = outcome.value;
  state.keepsPagesOnInterruption =
    parameters !== null &&
    (pages?.keepsPages ? survivesAgentRestart(parameters) : keepsPagesOnAgentRestart(parameters));
  state.hasSentProcessStarted = false;
  if (endpoint.isStarting) state.guestReference = null;
  else recordIncomingMigration(state, outcome.value.reference);
  if (state.isDiscardRequested) return discardIncomingVmNow(state);
  state.isReattaching = false;
  state.needsReattach = false;
  state.enterPhase('receiving', 'receiving memory');
  // The link broke while we were preparing, so do not reply now. The source will repeat its request
  // after it reconnects, and must get only one reply.
  if (state.isLinkInterrupted) return;
  const { startOverCount } = state;
  const reply = succeeded(
    startOverCount === 0 ? endpoint : { ...endpoint, attempt: startOverCount },
  );
  state.send({ type: 'prepareReply', outcome: reply });
}

/** Keeps the source waiting for a slow start, or cuts that start short if the migration is over. */
export function onVmProcessStartProgress(
  state: DestinationState,
  slowProcess?: SlowProcessReport,
): void {
  if (state.isDiscardRequested) {
    if (slowProcess && state.pendingOperation === 'prepareIncoming')
      state.emit({ type: 'abandonStart', slowProcess });
  } else if (state.canAbortUnilaterally) state.send({ type: 'starting' });
}

/** The process that was still starting at `prepared` now waits for the VM's state. */
export function onVmProcessStarted(state: DestinationState, reference: GuestReference): void {
  if (state.phase !== 'receiving') return;
  recordIncomingMigration(state, reference);
  state.hasSentProcessStarted = true;
  state.send({ type: 'started' });
}

/** The incoming VM's process died during the transfer, and a new process took its place. */
export function onVmProcessReplaced(
  state: DestinationState,
  reference: GuestReference,
  reason: string,
): void {
  if (!state.canAbortUnilaterally || state.isPostcopy) return;
  recordIncomingMigration(state, reference);
  state.logDecision('incoming replaced', `the VM's process here is replaced: ${reason}`);
  if (!state.isDiscardRequested)
    state.enterPhase(state.phase, `the destination process was restarted: ${reason}`);
}

/** In any other phase the migration is failing or starting over, which the source hears anyway. */
export function recheckAdmission(state: DestinationState, serial: number): void {
  if (state.phase === 'receiving') state.emit({ type: 'recheck', serial });
}

export function onAdmissionRecheckDone(
  state: DestinationState,
  serial: number,
  outcome: Outcome<void>,
): void {
  if (state.phase === 'receiving')
    state.send({ type: 'rechecked', serial, outcome: withHostNamesInError(state, outcome) });
}

function withHostNamesInError<T>(
  { guestName, options }: DestinationState,
  outcome: Outcome<T>,
): Outcome<T> {
  return outcome.ok
    ? outcome
    : failed(admissionRefusedError(outcome.error, guestName, options.from, options.self));
}

/** Handles `copied`: the source has sent all pages and the device state. */
export function beginLoadingVm(state: DestinationState): void {
  if (state.phase !== 'receiving') return;
  state.enterPhase('loading', 'all memory received, loading the VM');
  state.pendingOperation = 'load';
  state.emit({ type: 'load' });
}

export function onLoadDone(state: DestinationState, outcome: Outcome<void>): void {
  // Ignore the result: the incoming VM that was loading is being removed.
  if (state.pendingOperation === 'clearing') return;
  state.pendingOperation = null;
  if (state.isPostcopy) return onPostcopyMemoryDone(state, outcome);
  // The migration was aborted during the load, and the VM is already being discarded.
  if (state.isDiscardRequested) return;
  if (state.phase !== 'loading') return;
  if (!outcome.ok) return failBeforeCommit(state, outcome.error);
  state.send({ type: 'loaded' });
  if (state.isSourceFrozen) return storeArrivalRecord(state);
  state.enterPhase('loaded', 'ready to run, waiting for the source to freeze the VM');
}
