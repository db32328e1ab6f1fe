/** Compares the RAM with the digests of the source's running VM; see source/early-comparison.ts. */
import type { Digests } from '../../../ports/memory.ts';
import { type Outcome, succeeded } from '../../../util/errors.ts';
import { checkDigestsComplete, forEachDifference, totalPageCount } from '../digest-runs.ts';
import { protocolViolation } from '../errors.ts';
import { memoryPageCountOf } from '../page-space.ts';
import {
  DIGEST_BLOCKS_IN_FLIGHT_MAX,
  DIGEST_PIECE_PAGES_MAX,
  type EarlyDigestBlock,
} from '../types.ts';
import { failBeforeCommit } from './discard.ts';
import type { DestinationState } from './state.ts';

/** Blocks of comparisons that a broken link ended may still be being read. */
const PENDING_BLOCKS_MAX = 4 * DIGEST_BLOCKS_IN_FLIGHT_MAX;

export function onEarlyDigests(state: DestinationState, block: EarlyDigestBlock): void {
  const { parameters } = state;
  if (state.phase !== 'receiving' || state.needsReattach || parameters === null) return;
  const pageCount = totalPageCount(block.digests);
  const isValid =
    pageCount <= DIGEST_PIECE_PAGES_MAX &&
    block.firstPage + pageCount <= memoryPageCountOf(parameters) &&
    state.pendingEarlyBlockCount < PENDING_BLOCKS_MAX;
  if (!isValid) {
    const what = `${state.options.from} sent too many memory checksums, or some beyond the RAM`;
    return failBeforeCommit(state, protocolViolation(what));
  }
  state.pendingEarlyBlockCount += 1;
  state.emit({ type: 'earlyDigests', block, pageCount });
}

/** A failure is the source's to judge, because only it knows whether the comparison is current. */
export function onEarlyDigestsRead(
  state: DestinationState,
  { serial, firstPage, digests }: EarlyDigestBlock,
  readOutcome: Outcome<Digests>,
): void {
  state.pendingEarlyBlockCount -= 1;
  if (state.phase !== 'receiving') return;
  const read = checkDigestsComplete(readOutcome, totalPageCount(digests), false);
  const outcome = read.ok ? succeeded(differenceBitmap(digests, read.value)) : read;
  state.send({ type: 'earlyResult', serial, firstPage, outcome });
}

/** Ends with the last page that differs. */
function differenceBitmap(source: Digests, own: Digests): Uint8Array {
  const bitmap = new Uint8Array(Math.ceil(totalPageCount(source) / 8));
  let endPage = 0;
  forEachDifference(source, own, (index, pageCount) => {
    endPage = index + pageCount;
    for (let page = index; page < endPage; page += 1)
      bitmap[page >> 3] = (bitmap[page >> 3] ?? 0) | (1 << (page & 7));
  });
  return bitmap.subarray(0, Math.ceil(endPage / 8));
}
