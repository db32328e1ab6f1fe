/** A monotonic time that counts the sleep of its host, which Node has no precise clock for. */
export interface KernelClocks {
  /** CLOCK_MONOTONIC: precise, and stands still in a sleep. */
  readonly awakeUs: () => number;
  /** Cheap to read, and jumps after a sleep or when somebody sets the time. */
  readonly wallUs: () => number;
  /** CLOCK_BOOTTIME: counts every sleep, in steps of 10 ms, and costs the reading of a file. */
  readonly sinceBootUs: () => number;
}

/** Smaller differences between the clocks come from their resolutions. No sleep is so short. */
const NOISE_US = 50_000;

/** Microseconds from the origin of `awakeUs`. A jump of the wall clock only prompts a look at the time since boot. */
export function countingSleep({ awakeUs, wallUs, sinceBootUs }: KernelClocks): () => number {
  // The order of the readings makes a process that is preempted between them count too little sleep, never too much.
  const startUs = awakeUs();
  const bootLeadUs = sinceBootUs() - startUs;
  let wallLeadUs = wallUs() - startUs;
  let sleptUs = 0;
  return () => {
    const nowUs = awakeUs();
    const leadUs = wallUs() - nowUs;
    if (Math.abs(leadUs - wallLeadUs) > NOISE_US) {
      wallLeadUs = leadUs;
      const missedUs = sinceBootUs() - awakeUs() - bootLeadUs;
      if (missedUs > sleptUs + NOISE_US) sleptUs = missedUs;
    }
    return nowUs + sleptUs;
  };
}
