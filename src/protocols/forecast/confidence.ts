/**
 * Prediction intervals for bandwidth forecasts, by adaptive conformal inference (Gibbs and Candes,
 * 2021) on relative errors. With too few samples, no interval is reported.
 */
import type { Interval } from '../../ports/placement.ts';

const SCORES_MAX = 200;
/** The learning rate for the interval's width. A higher rate makes intervals uselessly wide. */
const LEARNING_RATE = 0.02;

export class ConfidenceEstimator {
  /** The target fraction of actual values that fall outside the interval. */
  readonly #targetMissRate: number;
  /** Errors as |ln(actual / forecast)|, oldest first. `#sorted` has the same values in order. */
  readonly #scores: number[] = [];
  readonly #sorted: number[] = [];
  #level: number;

  /** `targetConfidence` is the target coverage, such as 0.9. */
  constructor(targetConfidence: number) {
    this.#targetMissRate = 1 - targetConfidence;
    this.#level = this.#targetMissRate;
  }

  /**
   * The range in which the actual value is expected, given `forecast`. Null while there are too few
   * samples.
   */
  interval(forecast: number): Interval | null {
    const width = this.#width();
    return width === null
      ? null
      : { low: forecast * Math.exp(-width), high: forecast * Math.exp(width) };
  }

  /** Records the outcome of a forecast. */
  recordOutcome(forecast: number, actual: number): void {
    const score = Math.abs(Math.log(actual / forecast));
    const width = this.#width();
    if (width !== null)
      this.#level += LEARNING_RATE * (this.#targetMissRate - (score > width ? 1 : 0));
    this.#scores.push(score);
    this.#sorted.splice(lowerBoundIndex(score, this.#sorted), 0, score);
    if (this.#scores.length <= SCORES_MAX) return;
    this.#sorted.splice(lowerBoundIndex(this.#scores.shift() as number, this.#sorted), 1);
  }

  /**
   * The error quantile, at most the worst error seen. Null if there are too few errors to estimate
   * it.
   */
  #width(): number | null {
    const count = this.#sorted.length;
    if (Math.ceil((1 - this.#targetMissRate) * (count + 1)) > count) return null;
    const rank = Math.ceil((1 - this.#level) * (count + 1));
    return this.#sorted[Math.min(count, Math.max(1, rank)) - 1] ?? null;
  }
}

/** The index of the first entry that is at least `score`. */
function lowerBoundIndex(score: number, sorted: readonly number[]): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((sorted[middle] as number) < score) low = middle + 1;
    else high = middle;
  }
  return low;
}
