/** The source of time: the kernel's clocks in production, and virtual time in the simulator. */
export interface Clock {
  /** Monotonic, integer microseconds; the origin is arbitrary but fixed for the process. */
  nowUs(): number;
  /** Wall clock, integer milliseconds since the epoch. Only for display, logs and certificates. */
  wallMs(): number;
  /** Calls `fire` once, at or after `atUs`, never inside this call. */
  setTimer(atUs: number, fire: () => void): Timer;
  /**
   * Until it is cancelled, calls `callback` when the process may have been paused, before the timers
   * that became due meanwhile. It must be cheap, because it may be called very often.
   */
  onResume?(callback: () => void): Timer;
}

/** A timer that has been set. */
export interface Timer {
  /** Idempotent. After it returns `fire` will not be called. */
  cancel(): void;
}
