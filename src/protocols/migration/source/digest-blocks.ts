/** The source digests its pages in large pieces, and sends each piece in blocks of bounded size. */
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import {
  foldedRun,
  isRepeat,
  listDigests,
  listedRun,
  pagesIn,
  takePages,
  takeRun,
} from '../digest-runs.ts';
import { stretchAt } from '../page-space.ts';
import { DIGEST_BLOCK_PAGES, DIGEST_BLOCKS_IN_FLIGHT_MAX, DIGEST_PIECE_PAGES } from '../types.ts';
import type { SourceState } from './state.ts';

/** What a run adds to a message besides its digests, at most, counted in digests. */
const RUN_COST = 2;

/**
 * The page count of the piece at `firstPage`, which never spans the end of the memory or a disk. The
 * pieces of memory begin small and double, so that the destination soon has something to compare.
 * A disk is asked for all of its remaining pages, and answers for a small amount of data.
 */
export function pieceAt({ stretches, sendsDiskRuns }: SourceState, firstPage: number): number {
  const stretch = stretchAt(stretches, firstPage);
  const left = (stretches[stretch]?.endPage ?? 0) - firstPage;
  if (stretch > 0) return sendsDiskRuns ? left : Math.min(DIGEST_BLOCK_PAGES, left);
  return Math.min(Math.max(DIGEST_BLOCK_PAGES, firstPage), DIGEST_PIECE_PAGES, left);
}

export function sendBlocks(state: SourceState): void {
  const { unsentPieces, unansweredEnds, stretches } = state;
  while (unsentPieces[0] !== undefined && unansweredEnds.length < DIGEST_BLOCKS_IN_FLIGHT_MAX) {
    const [piece, firstPage] = [unsentPieces[0], state.nextBlockPage];
    const isDisk = stretchAt(stretches, firstPage) > 0;
    const hasRuns = isDisk ? state.sendsDiskRuns : state.sendsDigestRuns;
    const digests = hasRuns ? takeRuns(piece) : takeOneRun(piece, isDisk);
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
    const run = takeRun(piece, isRepeat(piece[0]) ? piece[0].pageCount : room);
    block.push(run);
    room -= run.bytes.length / PAGE_DIGEST_BYTES + RUN_COST;
  }
  return block;
}

/** For an older destination. Every release that can migrate disks takes a repeat for them. */
function takeOneRun(piece: DigestRun[], mayRepeat: boolean): Digests {
  const block = takePages(piece, DIGEST_BLOCK_PAGES);
  if (!mayRepeat) return [listedRun(listDigests(block))];
  return block.length === 1 ? block : [foldedRun(listDigests(block))];
}
