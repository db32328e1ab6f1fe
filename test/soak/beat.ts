/** A running guest's heartbeat: which process is counting, its counter value, and the time. */
export interface Beat {
  /** Identifies one process uniquely, by its pid and start time. */
  readonly instance: string;
  readonly counter: number;
  /**
   * Bounds on when the beat was emitted, in CLOCK_MONOTONIC. They are equal if the guest reads the
   * clock itself. For a guest with only a serial port, they are the last poll that found its pipe
   * empty and the poll that found these bytes.
   */
  readonly earliestNs: bigint;
  readonly latestNs: bigint;
}

export function monotonicNs(): bigint {
  return process.hrtime.bigint();
}
