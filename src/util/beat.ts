/**
 * The delay until the next multiple of `periodMs` since the process started, at least half a period
 * away. The actors' periodic timers fire at the same moments, so the process wakes once for all.
 */
export function untilBeatMs(periodMs: number): number {
  const nowMs = performance.now();
  return Math.ceil((Math.round(nowMs / periodMs) + 1) * periodMs - nowMs);
}
