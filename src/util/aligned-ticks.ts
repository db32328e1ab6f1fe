/**
 * Returns when a periodic timer should next fire: at a multiple of `periodUs`, at least half a
 * period from now. Timers aligned in this way fire together, which matters because process wake-ups
 * account for most of an idle agent's CPU time.
 */
export function nextAlignedTickUs(nowUs: number, periodUs: number): number {
  return (Math.round(nowUs / periodUs) + 1) * periodUs;
}

/**
 * The first multiple of `periodUs` after now, for work that must not wait longer than a period.
 * `offsetUs` shifts all beats.
 */
export function firstAlignedTickUs(nowUs: number, periodUs: number, offsetUs = 0): number {
  return (Math.floor((nowUs - offsetUs) / periodUs) + 1) * periodUs + offsetUs;
}

/** The delay until `nextAlignedTickUs`, for a timer outside the actors. Their clock starts with the process too. */
export function untilAlignedTickMs(periodMs: number): number {
  const nowUs = performance.now() * 1000;
  return Math.ceil((nextAlignedTickUs(nowUs, periodMs * 1000) - nowUs) / 1000);
}
