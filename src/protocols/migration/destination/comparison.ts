/**
 * Verifies the received pages against the digests of the source's frozen memory, block by block.
 */

import type { Digests } from '../../../ports/memory.ts';
import type { DwcpError, Outcome } from '../../../util/errors.ts';
import { checkRead, forEachDifference, pagesIn, takePages } from '../digest-runs.ts';
import { protocolViolation } from '../errors.ts';
import { memoryPagesOf } from '../page-space.ts';
import { DIGEST_PIECE_PAGES } from '../types.ts';
import { fail } from './discard.ts';
import { awaitComparison, comparisonOver } from './settlement.ts';
import type { DestinationState } from './state.ts';
import type { DigestBlock } from './types.ts';

const FIRST_DIFFERENT_MAX = 16;

export function takeBlock(state: DestinationState, block: DigestBlock): void {
  if (state.phase !== 'loaded' && state.phase !== 'committed') return;
  const pages = pagesIn(block.digests);
  const fits =
    Number.isInteger(pages) &&
    pages > 0 &&
    (pages <= DIGEST_PIECE_PAGES || isOfDisk(state, block)) &&
    block.firstPage === state.nextBlockPage &&
    block.firstPage + pages <= state.pageCount;
  if (!fits) {
    const what = `${state.options.from} sent an invalid message: a list of memory checksums out of order`;
    return digestFault(state, protocolViolation(what));
  }
  state.nextBlockPage += pages;
  state.blocks.push(block);
  nextComparison(state);
}

function isOfDisk({ terms }: DestinationState, { firstPage }: DigestBlock): boolean {
  return terms !== null && firstPage >= memoryPagesOf(terms);
}

function nextComparison(state: DestinationState): void {
  const block = state.blocks[0];
  if (state.isComparing || block === undefined) return;
  state.isComparing = true;
  state.emit({ type: 'digests', firstPage: block.firstPage, pageCount: pagesIn(block.digests) });
}

export function compare(state: DestinationState, firstPage: number, read: Outcome<Digests>): void {
  state.isComparing = false;
  const block = state.blocks.shift();
  if (block === undefined || block.firstPage !== firstPage) return;
  const outcome = checkRead(read, pagesIn(block.digests), isOfDisk(state, block));
  if (!outcome.ok) return digestFault(state, outcome.error);
  const isKeyed = state.terms?.digestKey !== undefined;
  const { firstDifferent } = state;
  const rest = [...block.digests];
  const pagesRead = pagesIn(outcome.value);
  forEachDifference(takePages(rest, pagesRead), outcome.value, (index, pageCount, theirs) => {
    if (isKeyed && isGivenUp(theirs)) return;
    state.differentPages += pageCount;
    for (let at = 0; at < pageCount && firstDifferent.length < FIRST_DIFFERENT_MAX; at += 1)
      firstDifferent.push(firstPage + index + at);
  });
  state.comparedPages += pagesRead;
  // The image has more data than the source's, and so was read only in part.
  if (rest.length > 0) {
    state.blocks.unshift({ ...block, firstPage: firstPage + pagesRead, digests: rest });
    return nextComparison(state);
  }
  state.send({
    type: 'verifyResult',
    comparedPages: state.comparedPages,
    differentPages: state.differentPages,
    firstDifferent: [...state.firstDifferent],
  });
  if (state.comparedPages === state.pageCount) return comparisonOver(state);
  if (state.phase === 'committed') awaitComparison(state);
  nextComparison(state);
}

function digestFault(state: DestinationState, error: DwcpError): void {
  state.blocks = [];
  if (state.phase === 'loaded') return fail(state, error);
  state.send({ type: 'migrationFailed', error });
  comparisonOver(state);
}

/**
 * The source sends all ones for a page that the guest gave to the balloon. That is honoured only
 * with keyed digests, because a real page could have this value as its CRC.
 */
function isGivenUp(digest: Uint8Array): boolean {
  return digest.every((byte) => byte === 0xff);
}
