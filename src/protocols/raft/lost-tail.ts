/**
 * Recovery from a corrupt log tail. A replica cannot tell a write torn by a power loss from one
 * that was synced, acknowledged and corrupted later. It records the furthest position that its log
 * may have reached, and votes only for candidates whose logs reach that position.
 *
 * That rule alone would deadlock a cluster in which every replica restarts with a torn tail. So
 * such a replica also grants pre-votes based on the entries it still has, marked as `damaged`.
 * These count only if all voters grant. Then no replica has a longer log, so the lost entries
 * survive nowhere, and the campaign is marked `unanimous`.
 */

import type { Term } from './data.ts';
import { isAtOrBeyond, type LogPosition } from './log.ts';
import type { Restored } from './types.ts';

interface LostTail {
  lostTailEnd: LogPosition | null;
}

/**
 * The furthest position that the log may have reached, given that the readable part ends at `last`.
 * Null if no entry can be missing.
 */
export function lostTailEndOf(
  { damagedIndex, damagedTerm }: Restored,
  term: Term,
  last: LogPosition,
): LogPosition | null {
  if (damagedIndex === null) return null;
  const lost = { index: damagedIndex, term: damagedTerm ?? term };
  return isAtOrBeyond(last, lost) ? null : lost;
}

/** Whether a log that ends at `last` covers every entry that our corrupt tail may have held. */
export function coversLostTail({ lostTailEnd }: LostTail, last: LogPosition): boolean {
  return lostTailEnd === null || isAtOrBeyond(last, lostTailEnd);
}

/** Called when our log matches the leader's up to `position`, which may repair the lost tail. */
export function clearLostTailIfCovered(state: LostTail, position: LogPosition): void {
  if (coversLostTail(state, position)) state.lostTailEnd = null;
}
