/**
 * Keeps the work of sending below a share of one core: learns the CPU cost of a byte and returns a
 * rate limit. Pure; the caller supplies one sample per interval.
 */
import { assert } from '../../util/assert.ts';

export interface CpuUsageSample {
  readonly elapsedUs: number;
  /** CPU time of the whole process during the interval. */
  readonly cpuUs: number;
  /** Bytes put on the wire during the interval. */
  readonly sentBytes: number;
}

/** A sample with fewer bytes is too small to measure the CPU cost per byte. */
const SAMPLE_BYTES_MIN = 2 ** 20;
/** The lowest limit in bytes per second, so that a migration still ends. */
const LIMIT_BYTES_PER_SEC_MIN = 2 ** 20;
/**
 * The weight of the newest sample in the moving average of CPU time per byte. That cost changes
 * during a migration, but a single sample may be an outlier.
 */
const NEWEST_SAMPLE_WEIGHT = 0.4;

export class CpuGovernor {
  readonly #cpuBudgetUsPerSec: number;
  #cpuUsPerByte: number | null = null;

  constructor(maxCpuPercent: number) {
    assert(maxCpuPercent > 0, 'the CPU limit must be positive');
    this.#cpuBudgetUsPerSec = maxCpuPercent * 10_000;
  }

  /**
   * Adds a sample, and returns the send rate in bytes per second that keeps within the CPU limit.
   * Returns 0 (unlimited) until a cost has been measured.
   */
  step(sample: CpuUsageSample): number {
    if (sample.sentBytes >= SAMPLE_BYTES_MIN && sample.elapsedUs > 0) {
      const sampleUsPerByte = sample.cpuUs / sample.sentBytes;
      const previousUsPerByte = this.#cpuUsPerByte ?? sampleUsPerByte;
      this.#cpuUsPerByte =
        previousUsPerByte + (sampleUsPerByte - previousUsPerByte) * NEWEST_SAMPLE_WEIGHT;
    }
    if (this.#cpuUsPerByte === null || this.#cpuUsPerByte === 0) return 0;
    return Math.max(
      LIMIT_BYTES_PER_SEC_MIN,
      Math.round(this.#cpuBudgetUsPerSec / this.#cpuUsPerByte),
    );
  }
}
