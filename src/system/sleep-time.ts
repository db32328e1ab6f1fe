/**
 * A monotonic clock that keeps counting while the host is suspended. Node has no precise clock that
 * does.
 */
export interface KernelClocks {
  /** CLOCK_MONOTONIC: precise, but stops during a suspend. */
  readonly awakeUs: () => number;
  /** Cheap to read, and jumps after a suspend or when the time is set. */
  readonly wallUs: () => number;
  /**
   * CLOCK_BOOTTIME: includes suspends, but has a resolution of 10 ms and requires reading a file.
   */
  readonly sinceBootUs: () => number;
}

/**
 * A smaller difference between the clocks is put down to their resolution, and not to a suspend of
 * the host, which always takes longer.
 */
const CLOCK_NOISE_US = 50_000;

/**
 * Returns a clock in microseconds from the origin of `awakeUs`. A jump of the wall clock is not
 * trusted; it only triggers a reading of the time since boot.
 */
export function clockIncludingSuspend({
  awakeUs,
  wallUs,
  sinceBootUs,
}: KernelClocks): () => number {
  // Read the monotonic clock before the boot clock. If the process is preempted in between, the
  // time spent suspended is then underestimated, never overestimated.
  const startUs = awakeUs();
  const bootClockOffsetUs = sinceBootUs() - startUs;
  let wallClockOffsetUs = wallUs() - startUs;
  let suspendedUs = 0;
  return () => {
    const nowUs = awakeUs();
    const currentWallOffsetUs = wallUs() - nowUs;
    if (Math.abs(currentWallOffsetUs - wallClockOffsetUs) > CLOCK_NOISE_US) {
      wallClockOffsetUs = currentWallOffsetUs;
      const measuredSuspendedUs = sinceBootUs() - awakeUs() - bootClockOffsetUs;
      if (measuredSuspendedUs > suspendedUs + CLOCK_NOISE_US) suspendedUs = measuredSuspendedUs;
    }
    return nowUs + suspendedUs;
  };
}
