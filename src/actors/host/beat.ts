/**
 * The time of the next periodic check: a multiple of `periodUs`, at least half a period away.
 * Aligned timers share one wake-up, and wake-ups account for most of an idle agent's CPU time.
 */
export function nextBeatUs(nowUs: number, periodUs: number): number {
  return (Math.round(nowUs / periodUs) + 1) * periodUs;
}
