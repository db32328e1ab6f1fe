/** The source digests its pages in large pieces, and sends each piece in blocks of bounded size. */
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import { isRepeat, listDigests, listedRun, pagesIn, takeRun } from '../digest-runs.ts';
import { stretchAt } from '../page-space.ts';
import { DIGEST_BLOCK_PAGES, DIGEST_BLOCKS_IN_FLIGHT_MAX, DIGEST_PIECE_PAGES } from '../types.ts';
import type { SourceState } from './state.ts';

/** What a run adds to a message besides its digests, at most, counted in digests. */
const RUN_COST = 2;

/**
 * The page count of the piece at `firstPage`, which never spans the end of the memory or a disk. The
 * pieces of memory begin small and double, so that the destination soon has something to compare.
 * Those of a disk stay small, because its storage may be slow.
 */
export function pieceAt({ stretches }: SourceState, firstPage: number): number {
  const stretch = stretchAt(stretches, firstPage);
  const wanted = stretch > 0 ? DIGEST_BLOCK_PAGES : Math.max(DIGEST_BLOCK_PAGES, firstPage);
  return Math.min(wanted, DIGEST_PIECE_PAGES, (stretches[stretch]?.endPage ?? 0) - firstPage);
}

export function sendBlocks(state: SourceState): void {
  const { unsentPieces, unansweredEnds, stretches } = state;
  while (unsentPieces[0] !== undefined && unansweredEnds.length < DIGEST_BLOCKS_IN_FLIGHT_MAX) {
    const [piece, firstPage] = [unsentPieces[0], state.nextBlockPage];
    // A disk's piece is one run, which every release that can migrate disks takes.
    const isDisk = stretchAt(stretches, firstPage) > 0;
    const take = state.sendsDigestRuns ? takeRuns : takeList;
    const digests = isDisk ? piece.splice(0) : take(piece);
    if (piece.length === 0) unsentPieces.shift();
    state.nextBlockPage += pagesIn(digests);
    unansweredEnds.push(state.nextBlockPage);
    const last = state.nextBlockPage >= state.pageCount;
    state.send({ type: 'digestBlock', firstPage, digests, last });
  }
}

function takeRuns(piece: DigestRun[]): Digests {
  const block: DigestRun[] = [];
  for (let room = DIGEST_BLOCK_PAGES; room > 0 && piece[0] !== undefined; ) {
    const run = takeRun(piece, isRepeat(piece[0]) ? DIGEST_PIECE_PAGES : room);
    block.push(run);
    room -= run.bytes.length / PAGE_DIGEST_BYTES + RUN_COST;
  }
  return block;
}

function takeList(piece: DigestRun[]): Digests {
  const block: DigestRun[] = [];
  for (let room = DIGEST_BLOCK_PAGES; room > 0 && piece.length > 0; ) {
    const run = takeRun(piece, room);
    block.push(run);
    room -= run.pageCount;
  }
  return [listedRun(listDigests(block))];
}
