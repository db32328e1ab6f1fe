/**
 * Two predictors of a link's mean rate over the next samples: an exponentially weighted moving
 * average, and a mean-reverting AR(1) model. Trend models and harmonic means did worse on every set
 * of traces.
 */
import type { LinkForecast } from '../../ports/placement.ts';

export interface Predictor {
  readonly name: LinkForecast['by'];
  add(value: number): void;
  forget(): void;
  /** Mean of the next `steps` samples; null before the first. */
  mean(steps: number): number | null;
}

const EWMA_WEIGHT = 0.3;
const AR_SAMPLES = 60;
/** A couple of samples is too few to estimate their correlation. */
const AR_SAMPLES_MIN = 5;

export class Ewma implements Predictor {
  readonly name = 'ewma';
  #mean: number | null = null;

  add(value: number): void {
    this.#mean = this.#mean === null ? value : this.#mean + EWMA_WEIGHT * (value - this.#mean);
  }

  forget(): void {
    this.#mean = null;
  }

  mean(): number | null {
    return this.#mean;
  }
}

export class Ar1 implements Predictor {
  readonly name = 'ar1';
  readonly #values: number[] = [];

  add(value: number): void {
    this.#values.push(value);
    if (this.#values.length > AR_SAMPLES) this.#values.shift();
  }

  forget(): void {
    this.#values.length = 0;
  }

  mean(steps: number): number | null {
    const last = this.#values.at(-1);
    if (last === undefined) return null;
    if (this.#values.length < AR_SAMPLES_MIN) return last;
    const mean = this.#values.reduce((sum, value) => sum + value, 0) / this.#values.length;
    const autocorrelation = correlation(this.#values, mean);
    let share = 0;
    for (let step = 1, power = autocorrelation; step <= steps; step += 1, power *= autocorrelation)
      share += power;
    return mean + ((last - mean) * share) / steps;
  }
}

/** The lag-1 autocorrelation, clamped to between 0 and 0.99. */
function correlation(values: readonly number[], mean: number): number {
  let [together, alone] = [0, 0];
  for (const [at, value] of values.entries()) {
    alone += (value - mean) ** 2;
    if (at > 0) together += (value - mean) * ((values[at - 1] as number) - mean);
  }
  return alone === 0 ? 0 : Math.min(0.99, Math.max(0, together / alone));
}
