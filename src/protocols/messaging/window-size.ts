/**
 * How many bytes may be in flight: as many as the link has just carried in one period, within two
 * bounds. A heartbeat therefore waits for about one period, or behind the smallest window.
 */

/** At 2 Mbit/s this delays a heartbeat by 66 ms, under half the default election timeout. */
export const WINDOW_BYTES_MIN: number = 16 * 1024;
/** Bounds the one delay that a link causes by slowing down in the middle of a period. */
export const WINDOW_BYTES_MAX: number = 128 * 1024;
export const PERIOD_US = 10_000;

export class WindowSize {
  #period = 0;
  /** The bytes in flight that were sent before this period. Their credit proves no speed. */
  #olderBytes = 0;
  #inFlightBytes = 0;
  /** The bytes that were both sent and credited in this period, and in the one before. */
  #carriedBytes = 0;
  #carriedBeforeBytes = 0;

  get inFlightBytes(): number {
    return this.#inFlightBytes;
  }

  get bytes(): number {
    const carriedBytes = Math.max(this.#carriedBytes, this.#carriedBeforeBytes);
    return Math.min(WINDOW_BYTES_MAX, Math.max(WINDOW_BYTES_MIN, carriedBytes));
  }

  advance(nowUs: number): void {
    const period = Math.floor(nowUs / PERIOD_US);
    if (period === this.#period) return;
    this.#carriedBeforeBytes = period === this.#period + 1 ? this.#carriedBytes : 0;
    this.#carriedBytes = 0;
    this.#olderBytes = this.#inFlightBytes;
    this.#period = period;
  }

  recordSent(bytes: number): void {
    this.#inFlightBytes += bytes;
  }

  recordCredit(bytes: number): void {
    const olderBytes = Math.min(bytes, this.#olderBytes);
    this.#olderBytes -= olderBytes;
    this.#carriedBytes += bytes - olderBytes;
    this.#inFlightBytes -= bytes;
  }
}
