/**
 * Continuing after either agent died during the rounds. Both guest processes survived, so only the
 * pages that differ are sent again. The destination hashes the memory that it holds. The source
 * first starts dirty tracking, then compares the hashes with its own memory.
 *
 *   [an earlier process: prepare applied -> unfence] -> regain -> prepareReply -> openOutgoing
 *     -> (heldRequest -> heldPages -> held)* -> round
 *
 * A waiting QEMU cannot outlive its stream, so a new QEMU is requested. The hashes follow
 * where that QEMU took the memory of the former over:
 *
 *   ... -> prepareRequest -> prepareReply -> openOutgoing -> [hashes] -> round
 */
import { PAGE_HASH_BYTES } from '../../../ports/memory.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import type { OwnershipAnswer } from '../../ownership/types.ts';
import {
  HELD_BLOCK_PAGES,
  HELD_REQUESTS_MAX,
  isRegainable,
  type MigrationMessage,
} from '../types.ts';
import { abort, fail } from './abort.ts';
import { prepareCommand, refusedPrepare } from './log.ts';
import { nextRound } from './rounds.ts';
import { PREPARE_TIMEOUT_US, type SourceState } from './state.ts';

/** Continues from an outgoing record. The log must first confirm that the migration still holds. */
export function resume(state: SourceState): void {
  state.isProposed = true;
  state.hasOutgoingRecord = true;
  state.isRegaining = true;
  state.enter('proposing', 'asking the log whether the migration still holds');
  const command = prepareCommand(state);
  state.emit({ type: 'propose', token: 'prepare', command, patienceMs: null });
}

export function resumeApplied(state: SourceState, outcome: Outcome<OwnershipAnswer>): void {
  if (!outcome.ok) return abort(state, outcome.error, false);
  if (!outcome.value.ok) {
    state.isProposed = false;
    return abort(state, refusedPrepare(state, outcome.value), false);
  }
  state.restarts += 1;
  // The dead agent may have left the guest stopped. The log has just confirmed our ownership.
  state.enter('regaining', 'the agent restarted, the guest goes on');
  state.busy = 'unfence';
  state.emit({ type: 'unfence' });
}

/** The link is back, but the transfer is lost. The old outgoing migration is closed first. */
export function regain(state: SourceState): void {
  state.isRegaining = true;
  state.restarts += 1;
  state.cancelTimer('prepare');
  state.enter('regaining', `${state.options.to} restarted, asking it to go on`);
  beginAgain(state);
}

/** Asks the destination to continue, once the guest's pending operation has ended. */
export function beginAgain(state: SourceState): void {
  // An open in flight targets the peer's old endpoint. `opened` calls this function again.
  state.isTransferLost = state.busy === 'openOutgoing';
  if (state.isTransferLost || isGoingOn(state)) return;
  if (!state.isOpen) return askToRegain(state);
  state.busy = 'abortGuest';
  state.emit({ type: 'abortGuest' });
}

function isGoingOn({ busy }: SourceState): boolean {
  return busy === 'abortGuest' || busy === 'unfence';
}

/** The guest runs, and nothing is open any more that could send. */
export function guestGoesOn(state: SourceState, outcome: Outcome<void>): void {
  state.isOpen = false;
  if (!outcome.ok) return fail(state, outcome.error);
  askToRegain(state);
}

function askToRegain(state: SourceState): void {
  if (!state.linkIsUp) return;
  state.heldAskedPages = 0;
  state.heldPages = 0;
  state.heldComparedPages = 0;
  state.heldEqualPages = 0;
  state.heldBlocks = [];
  const { terms } = state.options;
  state.send(isRegainable(terms) ? { type: 'regain' } : { type: 'prepareRequest', terms });
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
}

/** Fills the window of hash requests. Every answer restarts the time-out. */
export function askHeld(state: SourceState): void {
  state.setTimer('prepare', PREPARE_TIMEOUT_US);
  const { pageCount } = state;
  while (
    state.heldAskedPages < pageCount &&
    state.heldAskedPages - state.heldPages < HELD_REQUESTS_MAX * HELD_BLOCK_PAGES
  ) {
    const firstPage = state.heldAskedPages;
    const pages = Math.min(HELD_BLOCK_PAGES, pageCount - firstPage);
    state.heldAskedPages += pages;
    state.emit({ type: 'askHeld', firstPage, pageCount: pages });
  }
}

/** Repeats the requests that were unanswered when the link broke. */
export function askHeldAgain(state: SourceState): void {
  if (isGoingOn(state)) return;
  if (!state.isOpen) return beginAgain(state);
  // The destination gives up after a cut unless the source says that it goes on.
  state.send({ type: 'reattach' });
  state.heldAskedPages = state.heldPages;
  askHeld(state);
}

export function heldPages(
  state: SourceState,
  { firstPage, hashes }: MigrationMessage & { type: 'heldPages' },
): void {
  // A repeated request may be answered twice.
  if (state.phase !== 'regaining' || firstPage !== state.heldPages) return;
  const pages = Math.min(HELD_BLOCK_PAGES, state.pageCount - firstPage);
  if (firstPage >= state.heldAskedPages || hashes.length !== pages * PAGE_HASH_BYTES) {
    const what = `${state.options.to} sent hashes that nobody asked for`;
    return fail(state, new DwcpError('ERR_DWCP_PROTOCOL', what));
  }
  state.heldPages += pages;
  state.heldBlocks.push({ firstPage, hashes });
  compareHeld(state);
  askHeld(state);
}

function compareHeld(state: SourceState): void {
  if (state.busy !== null) return;
  const block = state.heldBlocks.shift();
  if (block === undefined) return;
  state.busy = 'held';
  state.emit({ type: 'held', ...block });
}

export function heldCompared(state: SourceState, outcome: Outcome<number>): void {
  // The result belongs to an outgoing migration that is being closed or aborted.
  if (state.busy !== 'held') return;
  state.busy = null;
  if (!outcome.ok) return abort(state, outcome.error, true);
  const left = state.pageCount - state.heldComparedPages;
  state.heldComparedPages += Math.min(HELD_BLOCK_PAGES, left);
  state.heldEqualPages += outcome.value;
  if (state.heldComparedPages < state.pageCount) return compareHeld(state);
  state.isRegaining = false;
  state.cancelTimer('prepare');
  const reason = `${state.heldEqualPages} of ${state.pageCount} pages are at ${state.options.to} already`;
  state.note('regained', reason);
  state.enter('precopy', reason);
  nextRound(state);
}
