/**
 * Two predictors of a link's mean rate over the next samples: an exponentially weighted moving
 * average, and a mean-reverting AR(1) model. Trend models and harmonic means did worse on every set
 * of traces.
 */
import type { LinkForecast } from '../../ports/placement.ts';

export interface Predictor {
  readonly name: LinkForecast['by'];
  add(value: number): void;
  reset(): void;
  /** Mean of the next `steps` samples; null before the first. */
  predictMean(steps: number): number | null;
}

const EWMA_NEW_SAMPLE_WEIGHT = 0.3;
const AR_WINDOW_SAMPLES = 60;
/** A couple of samples is too few to estimate their correlation. */
const AR_SAMPLES_MIN = 5;

export class EwmaPredictor implements Predictor {
  readonly name = 'ewma';
  #mean: number | null = null;

  add(value: number): void {
    this.#mean =
      this.#mean === null ? value : this.#mean + EWMA_NEW_SAMPLE_WEIGHT * (value - this.#mean);
  }

  reset(): void {
    this.#mean = null;
  }

  predictMean(): number | null {
    return this.#mean;
  }
}

export class Ar1Predictor implements Predictor {
  readonly name = 'ar1';
  readonly #recentSamples: number[] = [];

  add(value: number): void {
    this.#recentSamples.push(value);
    if (this.#recentSamples.length > AR_WINDOW_SAMPLES) this.#recentSamples.shift();
  }

  reset(): void {
    this.#recentSamples.length = 0;
  }

  predictMean(steps: number): number | null {
    const last = this.#recentSamples.at(-1);
    if (last === undefined) return null;
    if (this.#recentSamples.length < AR_SAMPLES_MIN) return last;
    const mean =
      this.#recentSamples.reduce((sum, value) => sum + value, 0) / this.#recentSamples.length;
    const autocorrelation = lag1Autocorrelation(this.#recentSamples, mean);
    let decaySum = 0;
    for (let step = 1, power = autocorrelation; step <= steps; step += 1, power *= autocorrelation)
      decaySum += power;
    return mean + ((last - mean) * decaySum) / steps;
  }
}

/** The lag-1 autocorrelation, clamped to between 0 and 0.99. */
function lag1Autocorrelation(values: readonly number[], mean: number): number {
  let [covarianceSum, varianceSum] = [0, 0];
  for (const [at, value] of values.entries()) {
    varianceSum += (value - mean) ** 2;
    if (at > 0) covarianceSum += (value - mean) * ((values[at - 1] as number) - mean);
  }
  return varianceSum === 0 ? 0 : Math.min(0.99, Math.max(0, covarianceSum / varianceSum));
}
