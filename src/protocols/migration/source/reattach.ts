/**
 * Continues pre-copy after either agent died. The VM's processes survived on both hosts, so only
 * the pages that differ are sent again. The destination hashes the memory that it has received. The
 * source first starts dirty tracking, then compares those hashes with its own memory.
 *
 * A restarted source first has the replicated log confirm the migration, and resumes the VM. It
 * then asks the destination to continue, reopens the transfer, exchanges the hashes and starts a
 * round.
 *
 * A destination QEMU cannot survive the loss of its migration stream, so the source asks for a new
 * QEMU. Hashes are then exchanged only if the new QEMU reused the old one's memory. Disks are
 * compared by their own survey.
 */

import { PAGE_HASH_BYTES } from '../../../ports/memory.ts';
import type { OwnershipAnswer } from '../../../ports/ownership/types.ts';
import type { Outcome } from '../../../util/errors.ts';
import { protocolViolation } from '../errors.ts';
import { memoryPageCountOf } from '../page-space.ts';
import {
  HASH_REQUESTS_IN_FLIGHT_MAX,
  keepsPagesOnAgentRestart,
  type MigrationMessage,
  PAGES_PER_HASH_REQUEST,
} from '../types.ts';
import { abortUnlessIrreversible, beginAbort } from './abort.ts';
import { buildPrepareCommand, prepareRefusedError } from './log.ts';
import { startNextRound } from './rounds.ts';
import { PREPARE_TIMEOUT_US, prepareTimeoutUs, type SourceState } from './state.ts';
import { onThrottleEnded } from './throttling.ts';

/**
 * Continues a pre-copy that the previous agent process had started. It first repeats the `prepare`
 * command, so that the replicated log confirms that the migration is still valid.
 */
export function continueAfterAgentRestart(state: SourceState): void {
  state.isPrepareProposed = true;
  state.hasOutgoingRecord = true;
  state.isReattaching = true;
  state.enterPhase('proposing', 'the agent restarted, checking that the migration is still valid');
  const command = buildPrepareCommand(state);
  state.emit({ type: 'propose', token: 'prepare', command, timeoutMs: null });
}

export function onRepeatedPrepareApplied(
  state: SourceState,
  outcome: Outcome<OwnershipAnswer>,
): void {
  if (!outcome.ok) return beginAbort(state, outcome.error, false);
  if (!outcome.value.ok) {
    state.isPrepareProposed = false;
    return beginAbort(state, prepareRefusedError(state, outcome.value), false);
  }
  state.agentRestartCount += 1;
  // Resume the VM, which the previous agent process may have left paused. That is safe, because the
  // replicated log has just confirmed that this host owns it.
  state.enterPhase('reattaching', 'the agent restarted, continuing the migration');
  state.pendingOperation = 'unfreeze';
  state.emit({ type: 'unfreeze' });
}

/**
 * Continues after a reconnect in which the page transfer was lost, usually because the
 * destination's agent restarted. The old transfer is closed before a new one is requested.
 */
export function reattachAfterRestart(state: SourceState): void {
  state.isReattaching = true;
  state.agentRestartCount += 1;
  state.cancelTimer('prepare');
  state.enterPhase('reattaching', `${state.options.to} restarted, asking it to continue`);
  reopenTransfer(state);
}

/** Copies everything again, to a new destination process, after a transfer failed with `StartOverError`. */
export function restartCopyFromScratch(state: SourceState, reason: string): void {
  state.isReattaching = true;
  state.startOverReason = reason;
  state.startOverCount += 1;
  state.logDecision('starting over', `the copy starts over, because ${reason}`);
  state.enterPhase('reattaching', `starting the copy over, because ${reason}`);
  reopenTransfer(state);
}

/**
 * Closes the old page transfer, if any, and then asks the destination to continue the migration.
 * Waits if a hypervisor operation is still pending.
 */
export function reopenTransfer(state: SourceState): void {
  // A transfer that is still being opened would go to the destination's old process. Mark it as
  // lost; `opened` then calls this function again.
  state.isTransferLost = state.pendingOperation === 'openOutgoing';
  if (state.isTransferLost || isResumingGuest(state)) return;
  if (!state.isOutgoingOpen) return askToReattach(state);
  onThrottleEnded(state);
  state.pendingOperation = 'abortGuest';
  state.emit({ type: 'abortGuest' });
}

function isResumingGuest({ pendingOperation }: SourceState): boolean {
  return pendingOperation === 'abortGuest' || pendingOperation === 'unfreeze';
}

/** Called once the VM runs again and the old outgoing transfer is closed. */
export function onVmResumedForReattach(state: SourceState, outcome: Outcome<void>): void {
  state.isOutgoingOpen = false;
  if (!outcome.ok) return abortUnlessIrreversible(state, outcome.error);
  askToReattach(state);
}

function askToReattach(state: SourceState): void {
  if (!state.isLinkUp) return;
  state.hashesRequestedCount = 0;
  state.hashesReceivedCount = 0;
  state.hashesComparedCount = 0;
  state.pagesAlreadyAtPeer = 0;
  state.uncomparedHashBlocks = [];
  const { parameters } = state.options;
  state.send(
    keepsPagesOnAgentRestart(parameters)
      ? { type: 'reattachAfterRestart' }
      : { type: 'prepareRequest', parameters },
  );
  state.setTimer('prepare', prepareTimeoutUs(parameters));
}

/**
 * Asks the destination for the hashes of the pages that it already has, keeping up to
 * `HASH_REQUESTS_IN_FLIGHT_MAX` requests pending. Called again for every answer, which restarts the
 * timeout.
 */
export function requestPeerPageHashes(state: SourceState): void {
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
  const pageCount = memoryPageCountOf(state.options.parameters);
  while (
    state.hashesRequestedCount < pageCount &&
    state.hashesRequestedCount - state.hashesReceivedCount <
      HASH_REQUESTS_IN_FLIGHT_MAX * PAGES_PER_HASH_REQUEST
  ) {
    const firstPage = state.hashesRequestedCount;
    const pages = Math.min(PAGES_PER_HASH_REQUEST, pageCount - firstPage);
    state.hashesRequestedCount += pages;
    state.emit({ type: 'askReceived', firstPage, pageCount: pages });
  }
}

/** Repeats the requests that were unanswered when the link broke. */
export function repeatHashRequests(state: SourceState): void {
  if (isResumingGuest(state)) return;
  if (!state.isOutgoingOpen) return reopenTransfer(state);
  // After a broken link the destination aborts unless the source says that it continues.
  state.send({ type: 'reattach' });
  state.hashesRequestedCount = state.hashesReceivedCount;
  requestPeerPageHashes(state);
}

export function onPeerPageHashes(
  state: SourceState,
  { firstPage, hashes }: MigrationMessage & { type: 'heldPages' },
): void {
  // Ignore hashes other than the ones expected next: a request that was repeated may be answered
  // twice.
  if (state.phase !== 'reattaching' || firstPage !== state.hashesReceivedCount) return;
  const pages = Math.min(
    PAGES_PER_HASH_REQUEST,
    memoryPageCountOf(state.options.parameters) - firstPage,
  );
  if (firstPage >= state.hashesRequestedCount || hashes.length !== pages * PAGE_HASH_BYTES) {
    const what = `${state.options.to} sent page hashes that were not requested`;
    return abortUnlessIrreversible(state, protocolViolation(what));
  }
  state.hashesReceivedCount += pages;
  state.uncomparedHashBlocks.push({ firstPage, hashes });
  comparePeerPageHashes(state);
  requestPeerPageHashes(state);
}

function comparePeerPageHashes(state: SourceState): void {
  if (state.pendingOperation !== null) return;
  const block = state.uncomparedHashBlocks.shift();
  if (block === undefined) return;
  state.pendingOperation = 'compareReceived';
  state.emit({ type: 'compareReceived', ...block });
}

export function onPeerPageHashesCompared(state: SourceState, outcome: Outcome<number>): void {
  // Ignore the result of comparing page hashes if the transfer has meanwhile been closed or
  // aborted.
  if (state.pendingOperation !== 'compareReceived') return;
  state.pendingOperation = null;
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  const pageCount = memoryPageCountOf(state.options.parameters);
  const remainingPages = pageCount - state.hashesComparedCount;
  state.hashesComparedCount += Math.min(PAGES_PER_HASH_REQUEST, remainingPages);
  state.pagesAlreadyAtPeer += outcome.value;
  if (state.hashesComparedCount < pageCount) return comparePeerPageHashes(state);
  state.isReattaching = false;
  state.cancelTimer('prepare');
  const reason = `${state.pagesAlreadyAtPeer} of ${pageCount} pages are at ${state.options.to} already`;
  state.logDecision('regained', `the migration continues: ${reason}`);
  state.enterPhase('precopy', reason);
  startNextRound(state);
}
