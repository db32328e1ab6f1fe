/**
 * The time of the next periodic look: a multiple of `periodUs`, at least half a period away.
 * Timers on the same beat share one wake-up, and wake-ups are most of an idle agent's processor time.
 */
export function nextBeatUs(nowUs: number, periodUs: number): number {
  return (Math.round(nowUs / periodUs) + 1) * periodUs;
}
