/**
 * Returns when a periodic timer should next fire: at a multiple of `periodUs`, at least half a
 * period from now. Timers aligned in this way fire together, which matters because process wake-ups
 * account for most of an idle agent's CPU time.
 */
export function nextBeatUs(nowUs: number, periodUs: number): number {
  return (Math.round(nowUs / periodUs) + 1) * periodUs;
}
