/**
 * How many bytes may be in flight: as many as the link has just carried in one period, within two
 * bounds. A heartbeat therefore waits for about one period, or behind the smallest window.
 */

/** At 2 Mbit/s this delays a heartbeat by 66 ms, under half the default election timeout. */
export const WINDOW_BYTES_MIN: number = 16 * 1024;
/** Bounds the one delay that a link causes by slowing down in the middle of a period. */
export const WINDOW_BYTES_MAX: number = 128 * 1024;
export const MEASUREMENT_PERIOD_US = 10_000;

export class AdaptiveWindowSize {
  #periodIndex = 0;
  /** The bytes in flight that were sent before this period. Their credit proves no speed. */
  #earlierPeriodsInFlightBytes = 0;
  #inFlightBytes = 0;
  /** The bytes that were both sent and credited in this period, and in the one before. */
  #creditedThisPeriodBytes = 0;
  #creditedLastPeriodBytes = 0;

  get inFlightBytes(): number {
    return this.#inFlightBytes;
  }

  get bytes(): number {
    const creditedBytes = Math.max(this.#creditedThisPeriodBytes, this.#creditedLastPeriodBytes);
    return Math.min(WINDOW_BYTES_MAX, Math.max(WINDOW_BYTES_MIN, creditedBytes));
  }

  advance(nowUs: number): void {
    const period = Math.floor(nowUs / MEASUREMENT_PERIOD_US);
    if (period === this.#periodIndex) return;
    this.#creditedLastPeriodBytes =
      period === this.#periodIndex + 1 ? this.#creditedThisPeriodBytes : 0;
    this.#creditedThisPeriodBytes = 0;
    this.#earlierPeriodsInFlightBytes = this.#inFlightBytes;
    this.#periodIndex = period;
  }

  recordSent(bytes: number): void {
    this.#inFlightBytes += bytes;
  }

  recordCredit(bytes: number): void {
    const earlierPeriodsCreditBytes = Math.min(bytes, this.#earlierPeriodsInFlightBytes);
    this.#earlierPeriodsInFlightBytes -= earlierPeriodsCreditBytes;
    this.#creditedThisPeriodBytes += bytes - earlierPeriodsCreditBytes;
    this.#inFlightBytes -= bytes;
  }
}
