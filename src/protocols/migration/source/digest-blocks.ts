/** The source digests its pages in large pieces, and sends each piece in blocks of bounded size. */
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import { isRepeatedDigestRun, takeDigestRun, totalPageCount } from '../digest-runs.ts';
import { regionIndexAt } from '../page-space.ts';
import {
  DIGEST_BLOCK_PAGES,
  DIGEST_BLOCKS_IN_FLIGHT_MAX,
  DIGEST_PIECE_PAGES_MAX,
} from '../types.ts';
import type { SourceState } from './state.ts';

/** One piece waits behind the one that is being sent, so that neither host idles. */
export const UNSENT_DIGEST_PIECES_MAX = 2;

/** What a run adds to a message besides its digests, at most, counted in digests. */
const RUN_OVERHEAD_IN_DIGESTS = 2;

/**
 * The page count of the piece at `firstPage`, which never spans the end of the memory or a disk. The
 * pieces of memory begin small and double, so that the destination soon has something to compare.
 * A disk is asked for all of its remaining pages, and answers for a small amount of data.
 */
export function digestPiecePageCountAt({ regions }: SourceState, firstPage: number): number {
  const regionIndex = regionIndexAt(regions, firstPage);
  const remainingPages = (regions[regionIndex]?.endPage ?? 0) - firstPage;
  if (regionIndex > 0) return remainingPages;
  return Math.min(Math.max(DIGEST_BLOCK_PAGES, firstPage), DIGEST_PIECE_PAGES_MAX, remainingPages);
}

export function sendDigestBlocks(state: SourceState): void {
  const { unsentDigestPieces, inFlightDigestBlockEndPages } = state;
  while (
    unsentDigestPieces[0] !== undefined &&
    inFlightDigestBlockEndPages.length < DIGEST_BLOCKS_IN_FLIGHT_MAX
  ) {
    const [piece, firstPage] = [unsentDigestPieces[0], state.nextPageToSendDigest];
    const digests = takeBlockOfRuns(piece);
    if (piece.length === 0) unsentDigestPieces.shift();
    state.nextPageToSendDigest += totalPageCount(digests);
    inFlightDigestBlockEndPages.push(state.nextPageToSendDigest);
    const last = state.nextPageToSendDigest >= state.pageCount;
    state.send({ type: 'digestBlock', firstPage, digests, last });
  }
}

export function takeBlockOfRuns(piece: DigestRun[]): Digests {
  const block: DigestRun[] = [];
  for (let pagesLeft = DIGEST_BLOCK_PAGES; pagesLeft > 0 && piece[0] !== undefined; ) {
    const run = takeDigestRun(
      piece,
      isRepeatedDigestRun(piece[0]) ? piece[0].pageCount : pagesLeft,
    );
    block.push(run);
    pagesLeft -= run.bytes.length / PAGE_DIGEST_BYTES + RUN_OVERHEAD_IN_DIGESTS;
  }
  return block;
}
