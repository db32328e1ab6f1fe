/**
 * Verifies the received pages against the digests of the source's frozen memory, block by block.
 */

import type { Digests } from '../../../ports/memory.ts';
import type { VmOwnership } from '../../../ports/ownership/types.ts';
import { DwcpError, type Outcome } from '../../../util/errors.ts';
import {
  checkDigestsComplete,
  forEachDifference,
  takePageDigests,
  totalPageCount,
} from '../digest-runs.ts';
import { protocolViolation } from '../errors.ts';
import { memoryPageCountOf } from '../page-space.ts';
import { DIGEST_PIECE_PAGES_MAX } from '../types.ts';
import { isClaimedForThisHost } from './commit.ts';
import { failBeforeCommit } from './discard.ts';
import { onComparisonEnded, restartComparisonTimeout } from './settlement.ts';
import type { DestinationState } from './state.ts';
import type { DigestBlock } from './types.ts';

const REPORTED_DIFFERENT_PAGES_MAX = 16;

export function onDigestBlock(state: DestinationState, block: DigestBlock): void {
  if (state.phase !== 'loaded' && state.phase !== 'committed') return;
  const pages = totalPageCount(block.digests);
  const isValidBlock =
    Number.isInteger(pages) &&
    pages > 0 &&
    (pages <= DIGEST_PIECE_PAGES_MAX || isDiskBlock(state, block)) &&
    block.firstPage === state.nextExpectedDigestPage &&
    block.firstPage + pages <= state.pageCount;
  if (!isValidBlock) {
    const what = `${state.options.from} sent an invalid message: a list of memory checksums out of order`;
    return onDigestError(state, protocolViolation(what));
  }
  state.nextExpectedDigestPage += pages;
  state.pendingDigestBlocks.push(block);
  compareNextBlock(state);
}

function isDiskBlock({ parameters }: DestinationState, { firstPage }: DigestBlock): boolean {
  return parameters !== null && firstPage >= memoryPageCountOf(parameters);
}

function compareNextBlock(state: DestinationState): void {
  const block = state.pendingDigestBlocks[0];
  if (state.isComparing || block === undefined) return;
  state.isComparing = true;
  state.emit({
    type: 'digests',
    firstPage: block.firstPage,
    pageCount: totalPageCount(block.digests),
  });
}

export function onLocalDigestsRead(
  state: DestinationState,
  firstPage: number,
  readOutcome: Outcome<Digests>,
): void {
  state.isComparing = false;
  const block = state.pendingDigestBlocks.shift();
  if (block === undefined || block.firstPage !== firstPage) return;
  const outcome = checkDigestsComplete(
    readOutcome,
    totalPageCount(block.digests),
    isDiskBlock(state, block),
  );
  if (!outcome.ok) return onDigestError(state, outcome.error);
  const { firstDifferentPages } = state;
  const wasEqual = state.differentPages === 0;
  const uncomparedRuns = [...block.digests];
  const pagesRead = totalPageCount(outcome.value);
  forEachDifference(
    takePageDigests(uncomparedRuns, pagesRead),
    outcome.value,
    (index, pageCount, sourceDigest) => {
      if (isBalloonedPageDigest(sourceDigest)) return;
      state.differentPages += pageCount;
      for (
        let at = 0;
        at < pageCount && firstDifferentPages.length < REPORTED_DIFFERENT_PAGES_MAX;
        at += 1
      )
        firstDifferentPages.push(firstPage + index + at);
    },
  );
  if (wasEqual && state.differentPages > 0 && state.phase === 'committed')
    state.emit({ type: 'pauseForDifference' });
  state.comparedPages += pagesRead;
  // The image has more data than the source's, and so was read only in part.
  if (uncomparedRuns.length > 0) {
    state.pendingDigestBlocks.unshift({
      ...block,
      firstPage: firstPage + pagesRead,
      digests: uncomparedRuns,
    });
    return compareNextBlock(state);
  }
  state.send({
    type: 'verifyResult',
    comparedPages: state.comparedPages,
    differentPages: state.differentPages,
    firstDifferent: [...state.firstDifferentPages],
  });
  if (state.comparedPages === state.pageCount) return onComparisonEnded(state);
  if (state.phase === 'committed') restartComparisonTimeout(state);
  compareNextBlock(state);
}

/**
 * A source that has lost its link may send no more digests. Waiting for them after the VM has
 * stopped would only keep it from starting again.
 */
export function endComparisonIfRunEnded(state: DestinationState, vm: VmOwnership | null): void {
  const hasRunEnded = vm === null || (vm.epoch > state.epoch && !isClaimedForThisHost(state, vm));
  if (!hasRunEnded || state.isComparisonOver) return;
  const what = `cannot verify that "${state.guestName}" arrived intact: it no longer runs on ${state.options.self}`;
  const hint = 'Only the verification is missing. Check the VM with: dwcp vm list --all';
  onDigestError(state, new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint }));
}

function onDigestError(state: DestinationState, error: DwcpError): void {
  state.pendingDigestBlocks = [];
  if (state.phase === 'loaded') return failBeforeCommit(state, error);
  state.send({ type: 'migrationFailed', error });
  onComparisonEnded(state);
}

/** The source sends all ones for a page that the guest gave to the balloon. */
function isBalloonedPageDigest(digest: Uint8Array): boolean {
  return digest.every((byte) => byte === 0xff);
}
