/**
 * Compares both hosts' RAM while the VM still runs, once the rest would fit into the downtime. Every
 * page that differs is sent again: most are merely dirty, but this also repairs a write that the
 * tracking missed, and damage at the destination. Rounds then go on until the rest fits again.
 */
import type { Digests } from '../../../ports/memory.ts';
import type { Outcome } from '../../../util/errors.ts';
import { checkDigestsComplete, totalPageCount } from '../digest-runs.ts';
import { protocolViolation } from '../errors.ts';
import { memoryPageCountOf } from '../page-space.ts';
import { DIGEST_BLOCKS_IN_FLIGHT_MAX, type MigrationMessage } from '../types.ts';
import { beginAbort } from './abort.ts';
import {
  digestPiecePageCountAt,
  takeBlockOfRuns,
  UNSENT_DIGEST_PIECES_MAX,
} from './digest-blocks.ts';
import { startNextRound } from './rounds.ts';
import { type SourceState, timeoutError } from './state.ts';
import type { EarlyComparison } from './types.ts';

const ANSWER_TIMEOUT_US = 120_000_000;

export function isEarlyComparisonDue(state: SourceState): boolean {
  return (
    state.canCompareEarly && state.verifyMode === 'after' && state.roundOfEarlyComparison === null
  );
}

export function beginEarlyComparison(state: SourceState): void {
  // Rounds go on when the link is back, and lead here again.
  if (state.linkOutage !== null) return;
  state.pendingOperation = 'compareEarly';
  state.progressText = "comparing both hosts' memory while the VM runs";
  state.earlyComparison = {
    serial: (state.earlyComparison?.serial ?? 0) + 1,
    isDigesting: false,
    nextPageToDigest: 0,
    unsentPieces: [],
    nextPageToSend: 0,
    pageCountByUnansweredBlock: new Map(),
  };
  advance(state, state.earlyComparison);
}

/** A broken link may have lost blocks or their answers. */
export function abandonEarlyComparison(state: SourceState): void {
  if (state.pendingOperation === 'compareEarly') state.pendingOperation = null;
}

export function onEarlyComparisonTimeout(state: SourceState): void {
  if (currentComparison(state, state.earlyComparison?.serial) === null) return;
  beginAbort(state, timeoutError(`${state.options.to} did not compare its memory in time`), true);
}

export function onEarlyDigestsComputed(
  state: SourceState,
  serial: number,
  readOutcome: Outcome<Digests>,
): void {
  const comparison = currentComparison(state, serial);
  if (comparison === null) return;
  const pageCount = digestPiecePageCountAt(state, comparison.nextPageToDigest);
  const read = checkDigestsComplete(readOutcome, pageCount, false);
  if (!read.ok) return beginAbort(state, read.error, true);
  comparison.isDigesting = false;
  comparison.nextPageToDigest += pageCount;
  comparison.unsentPieces.push([...read.value]);
  advance(state, comparison);
}

export function onEarlyResult(
  state: SourceState,
  { serial, firstPage, outcome }: MigrationMessage & { type: 'earlyResult' },
): void {
  const comparison = currentComparison(state, serial);
  if (comparison === null) return;
  if (!outcome.ok) return beginAbort(state, outcome.error, true);
  const pageCount = comparison.pageCountByUnansweredBlock.get(firstPage);
  if (pageCount === undefined || outcome.value.length > Math.ceil(pageCount / 8)) {
    const what = `${state.options.to} reported a verification result for pages that were not sent`;
    return beginAbort(state, protocolViolation(what), true);
  }
  comparison.pageCountByUnansweredBlock.delete(firstPage);
  const runs = runsOfSetBits(outcome.value, firstPage, pageCount);
  if (runs.length > 0) state.emit({ type: 'resend', runs });
  advance(state, comparison);
}

function currentComparison(state: SourceState, serial: number | undefined): EarlyComparison | null {
  const isRunning = state.phase === 'precopy' && state.pendingOperation === 'compareEarly';
  return isRunning && state.earlyComparison?.serial === serial ? state.earlyComparison : null;
}

/** Sends what the destination has room for, and meanwhile digests the next piece. */
function advance(state: SourceState, comparison: EarlyComparison): void {
  const { serial, unsentPieces, pageCountByUnansweredBlock: unanswered } = comparison;
  const endPage = memoryPageCountOf(state.options.parameters);
  while (unsentPieces[0] !== undefined && unanswered.size < DIGEST_BLOCKS_IN_FLIGHT_MAX) {
    const [firstPage, digests] = [comparison.nextPageToSend, takeBlockOfRuns(unsentPieces[0])];
    if (unsentPieces[0].length === 0) unsentPieces.shift();
    unanswered.set(firstPage, totalPageCount(digests));
    comparison.nextPageToSend += totalPageCount(digests);
    state.send({ type: 'earlyDigests', serial, firstPage, digests });
  }
  if (comparison.nextPageToSend === endPage && unanswered.size === 0) return finish(state);
  state.setTimer('compareEarly', ANSWER_TIMEOUT_US);
  const { isDigesting, nextPageToDigest: firstPage } = comparison;
  if (isDigesting || firstPage === endPage || unsentPieces.length >= UNSENT_DIGEST_PIECES_MAX)
    return;
  comparison.isDigesting = true;
  state.emit({
    type: 'earlyDigests',
    serial,
    firstPage,
    pageCount: digestPiecePageCountAt(state, firstPage),
  });
}

function finish(state: SourceState): void {
  state.cancelTimer('compareEarly');
  state.pendingOperation = null;
  state.roundOfEarlyComparison = state.round;
  state.convergenceLadder.forgetRounds();
  startNextRound(state);
}

/** Each run is a first page and a count. */
function runsOfSetBits(bitmap: Uint8Array, firstPage: number, bitsMax: number): [number, number][] {
  const runs: [number, number][] = [];
  for (let bit = 0; bit < Math.min(bitsMax, 8 * bitmap.length); bit += 1) {
    if (((bitmap[bit >> 3] ?? 0) & (1 << (bit & 7))) === 0) continue;
    const last = runs.at(-1);
    if (last !== undefined && last[0] + last[1] === firstPage + bit) last[1] += 1;
    else runs.push([firstPage + bit, 1]);
  }
  return runs;
}
