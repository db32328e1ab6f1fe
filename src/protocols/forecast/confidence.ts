/**
 * Prediction intervals for bandwidth forecasts, by adaptive conformal inference (Gibbs and Candes,
 * 2021) on relative errors. With too few samples, no interval is reported.
 */
import type { Interval } from '../../ports/placement.ts';

const ERROR_HISTORY_MAX = 200;
/** The learning rate for the interval's width. A higher rate makes intervals uselessly wide. */
const LEARNING_RATE = 0.02;

export class ConfidenceEstimator {
  /** The target fraction of actual values that fall outside the interval. */
  readonly #targetMissRate: number;
  /** Errors as |ln(actual / forecast)|, oldest first. `#sortedLogErrors` has the same values in order. */
  readonly #recentLogErrors: number[] = [];
  readonly #sortedLogErrors: number[] = [];
  #adaptedMissRate: number;

  /** `targetConfidence` is the target coverage, such as 0.9. */
  constructor(targetConfidence: number) {
    this.#targetMissRate = 1 - targetConfidence;
    this.#adaptedMissRate = this.#targetMissRate;
  }

  /**
   * The range in which the actual value is expected, given `forecast`. Null while there are too few
   * samples.
   */
  interval(forecast: number): Interval | null {
    const logHalfWidth = this.#logHalfWidth();
    return logHalfWidth === null
      ? null
      : { low: forecast * Math.exp(-logHalfWidth), high: forecast * Math.exp(logHalfWidth) };
  }

  /** Records the outcome of a forecast. */
  recordOutcome(forecast: number, actual: number): void {
    const logError = Math.abs(Math.log(actual / forecast));
    const logHalfWidth = this.#logHalfWidth();
    if (logHalfWidth !== null)
      this.#adaptedMissRate +=
        LEARNING_RATE * (this.#targetMissRate - (logError > logHalfWidth ? 1 : 0));
    this.#recentLogErrors.push(logError);
    this.#sortedLogErrors.splice(lowerBoundIndex(logError, this.#sortedLogErrors), 0, logError);
    if (this.#recentLogErrors.length <= ERROR_HISTORY_MAX) return;
    this.#sortedLogErrors.splice(
      lowerBoundIndex(this.#recentLogErrors.shift() as number, this.#sortedLogErrors),
      1,
    );
  }

  /**
   * The error quantile, at most the worst error seen. Null if there are too few errors to estimate
   * it.
   */
  #logHalfWidth(): number | null {
    const count = this.#sortedLogErrors.length;
    if (Math.ceil((1 - this.#targetMissRate) * (count + 1)) > count) return null;
    const rank = Math.ceil((1 - this.#adaptedMissRate) * (count + 1));
    return this.#sortedLogErrors[Math.min(count, Math.max(1, rank)) - 1] ?? null;
  }
}

/** The index of the first entry that is at least `logError`. */
function lowerBoundIndex(logError: number, sorted: readonly number[]): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((sorted[middle] as number) < logError) low = middle + 1;
    else high = middle;
  }
  return low;
}
