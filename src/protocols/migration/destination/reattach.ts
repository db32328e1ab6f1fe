/**
 * Continues a transfer after either agent died. The incoming VM's process survived with the pages
 * received so far. The source asks for their hashes, which are always computed from the memory
 * itself, never taken from a record.
 */

import type { GuestReference } from '../../../ports/hypervisor.ts';
import { PAGE_HASH_KEY_BYTES } from '../../../ports/memory.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import { outdatedDigestsError, protocolViolation } from '../errors.ts';
import { memoryPageCountOf, parametersForAttempt } from '../page-space.ts';
import {
  HASH_REQUESTS_IN_FLIGHT_MAX,
  type IncomingMigrationRecord,
  keepsPagesOnAgentRestart,
  type MigrationMessage,
  type MigrationParameters,
  PAGES_PER_HASH_REQUEST,
  recordKey,
} from '../types.ts';
import { arrivalRecordOf } from './commit.ts';
import { failBeforeCommit } from './discard.ts';
import { awaitSourceReconnect, onReattachRequest } from './interruption.ts';
import { askEmbedderThenOpenIncoming } from './program.ts';
import type { DestinationState } from './state.ts';

/** Continues with a partly received VM that was left by the previous agent process. */
export function restorePartlyReceivedVm(
  state: DestinationState,
  { reference }: IncomingMigrationRecord,
): void {
  state.guestReference = reference;
  state.hasIncomingRecord = true;
  state.keepsPagesOnInterruption = true;
  state.needsReattach = true;
  state.enterPhase('receiving', 'this agent restarted, waiting for the source');
  awaitSourceReconnect(state);
}

/**
 * Stores a record of the partly received VM. Without it, a restarted agent would kill the VM's
 * process as an orphan.
 */
export function recordIncomingMigration(state: DestinationState, reference: GuestReference): void {
  const { parameters } = state;
  const isRecorded = state.hasIncomingRecord && state.guestReference?.pid === reference.pid;
  state.guestReference = reference;
  state.emit({ type: 'prewrite', ...arrivalRecordOf(state, reference) });
  if (
    parameters === null ||
    !state.keepsPagesOnInterruption ||
    state.isDiscardRequested ||
    isRecorded
  )
    return;
  state.hasIncomingRecord = true;
  const { from, migrationId } = state.options;
  const record = { kind: 'incoming', value: { from, parameters, reference } } as const;
  const key = recordKey('incoming', migrationId);
  state.emit({ type: 'persist', token: 'incoming', key, record });
}

/** The source asks to continue after a restart of either agent. */
export function reattachAfterRestart(state: DestinationState): void {
  const { parameters } = state;
  const isAlreadyReattaching = state.isReattaching && state.pendingOperation === 'prepareIncoming';
  const isReceivingOrLoaded =
    state.phase === 'receiving' || state.phase === 'loaded' || isAlreadyReattaching;
  if (state.phase === 'discarding') return onReattachRequest(state);
  if (!isReceivingOrLoaded || parameters === null || !keepsPagesOnAgentRestart(parameters)) {
    const what = `the transfer of "${state.guestName}" cannot continue after the agent restart: the destination cannot resume this migration from where it stopped (its phase: ${state.phase})`;
    return failBeforeCommit(
      state,
      new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Start the migration again.' }),
    );
  }
  state.isLinkInterrupted = false;
  state.failure = null;
  state.emit({ type: 'cancelTimer', id: 'grace' });
  // If an earlier request to continue is still being handled, its reply serves for this one too.
  if (!isAlreadyReattaching) resumeIncoming(state, parameters);
}

export function resumeIncoming(state: DestinationState, parameters: MigrationParameters): void {
  if (parameters.digestKey === undefined) return failBeforeCommit(state, outdatedDigestsError());
  state.pendingHashRequests = 0;
  state.forgetComparison();
  state.enterPhase('preparing', 'checking which pages were already received');
  state.isReattaching = true;
  askEmbedderThenOpenIncoming(state, {
    type: 'resumeIncoming',
    parameters: parametersForAttempt(parameters, state.startOverCount),
  });
}

export function hashReceivedPages(
  state: DestinationState,
  request: MigrationMessage & { type: 'heldRequest' },
): void {
  const { firstPage, pageCount, key } = request;
  if (state.phase !== 'receiving' || state.needsReattach) return;
  const isValidRequest =
    pageCount > 0 &&
    pageCount <= PAGES_PER_HASH_REQUEST &&
    state.parameters !== null &&
    firstPage + pageCount <= memoryPageCountOf(state.parameters) &&
    key.length === PAGE_HASH_KEY_BYTES &&
    // Allow twice the source's limit on pending requests, because requests from before a broken
    // link may still be in progress.
    state.pendingHashRequests < 2 * HASH_REQUESTS_IN_FLIGHT_MAX;
  if (!isValidRequest) {
    const what = `sent an invalid request for the hashes of ${pageCount} pages, starting at page ${firstPage}`;
    return failBeforeCommit(state, protocolViolation(`${state.options.from} ${what}`));
  }
  state.pendingHashRequests += 1;
  state.emit({ type: 'hashReceived', firstPage, pageCount, key });
}

export function onReceivedPagesHashed(
  state: DestinationState,
  firstPage: number,
  outcome: Outcome<Uint8Array>,
): void {
  state.pendingHashRequests = Math.max(0, state.pendingHashRequests - 1);
  if (state.phase !== 'receiving') return;
  if (!outcome.ok) return failBeforeCommit(state, outcome.error);
  state.send({ type: 'heldPages', firstPage, hashes: outcome.value });
}
