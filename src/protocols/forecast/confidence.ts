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
  /**
   * Errors as |ln(actual / forecast)|, oldest first. `#sortedLogRatioErrors` has the same values in
   * order.
   */
  readonly #recentLogRatioErrors: number[] = [];
  readonly #sortedLogRatioErrors: number[] = [];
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
    const logRatioError = Math.abs(Math.log(actual / forecast));
    const logHalfWidth = this.#logHalfWidth();
    if (logHalfWidth !== null)
      this.#adaptedMissRate +=
        LEARNING_RATE * (this.#targetMissRate - (logRatioError > logHalfWidth ? 1 : 0));
    this.#recentLogRatioErrors.push(logRatioError);
    this.#sortedLogRatioErrors.splice(
      lowerBoundIndex(logRatioError, this.#sortedLogRatioErrors),
      0,
      logRatioError,
    );
    if (this.#recentLogRatioErrors.length <= ERROR_HISTORY_MAX) return;
    this.#sortedLogRatioErrors.splice(
      lowerBoundIndex(this.#recentLogRatioErrors.shift() as number, this.#sortedLogRatioErrors),
      1,
    );
  }

  /**
   * The error quantile, at most the worst error seen. Null if there are too few errors to estimate
   * it.
   */
  #logHalfWidth(): number | null {
    const count = this.#sortedLogRatioErrors.length;
    if (Math.ceil((1 - this.#targetMissRate) * (count + 1)) > count) return null;
    const rank = Math.ceil((1 - this.#adaptedMissRate) * (count + 1));
    return this.#sortedLogRatioErrors[Math.min(count, Math.max(1, rank)) - 1] ?? null;
  }
}

/** The index of the first entry that is at least `logRatioError`. */
function lowerBoundIndex(logRatioError: number, sorted: readonly number[]): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((sorted[middle] as number) < logRatioError) low = middle + 1;
    else high = middle;
  }
  return low;
}
