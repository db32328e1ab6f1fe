/**
 * A link's mean rate over the next half minute, forecast from five-second samples of a full link. Other samples
 * would measure the sender. Both predictors run all the time, weighted by their errors in the last hour.
 */
import type { LinkForecast } from '../../ports/placement.ts';
import { Confidence } from './confidence.ts';
import { Drift } from './drift.ts';
import { Ar1, Ewma, type Predictor } from './predictors.ts';

export const SAMPLE_SECONDS = 5;
/** Samples whose mean is forecast. */
export const HORIZON = 6;
/** An hour of samples. */
const ERRORS_MAX = 720;
/** Far below what any link carries: a rate of 0 has no ratio to anything. */
const BYTES_PER_SEC_MIN = 1;
/** A predictor with a third more error has a tenth of the weight. Near equals are averaged, which beats either of them. */
const WEIGHT_POWER = 8;

interface Contender {
  readonly predictor: Predictor;
  readonly errors: number[];
  errorSum: number;
}

/** Made when the samples up to then were known, and judged when those of its horizon are. */
interface Open {
  readonly forecasts: readonly number[];
  readonly spoken: number;
}

export class LinkForecaster {
  readonly #contenders: readonly Contender[] = [new Ewma(), new Ar1()].map((predictor) => {
    return { predictor, errors: [], errorSum: 0 };
  });
  readonly #within80 = new Confidence(0.8);
  readonly #within90 = new Confidence(0.9);
  readonly #drift = new Drift();
  readonly #open: Open[] = [];
  readonly #last: number[] = [];

  /** The mean of five seconds in which the link was full. */
  add(bytesPerSec: number): void {
    const value = Math.max(BYTES_PER_SEC_MIN, bytesPerSec);
    this.#last.push(value);
    if (this.#last.length > HORIZON) this.#last.shift();
    if (this.#open.length === HORIZON) this.#judge(this.#open.shift() as Open);
    const sinceDrift = this.#drift.add(value);
    for (const { predictor } of this.#contenders) {
      if (sinceDrift !== null) predictor.forget();
      for (const sample of sinceDrift ?? [value]) predictor.add(sample);
    }
    const forecasts = this.#contenders.map(({ predictor }) => predictor.mean(HORIZON) ?? value);
    const [ewma = value, ar1 = value] = forecasts;
    this.#open.push({ forecasts, spoken: ewma + this.#shareOfAr1() * (ar1 - ewma) });
  }

  /** Null before the first sample. */
  forecast(): LinkForecast | null {
    const spoken = this.#open.at(-1)?.spoken;
    const by = this.#contenders[this.#shareOfAr1() > 0.5 ? 1 : 0]?.predictor.name;
    if (spoken === undefined || by === undefined) return null;
    const [within80, within90] = [this.#within80, this.#within90].map((each) =>
      each.interval(spoken),
    );
    return { bytesPerSec: spoken, by, within80: within80 ?? null, within90: within90 ?? null };
  }

  #judge({ forecasts, spoken }: Open): void {
    const actual = this.#last.reduce((sum, value) => sum + value, 0) / this.#last.length;
    for (const [at, contender] of this.#contenders.entries()) {
      const error = Math.abs((forecasts[at] as number) - actual);
      contender.errors.push(error);
      contender.errorSum += error;
      if (contender.errors.length > ERRORS_MAX)
        contender.errorSum -= contender.errors.shift() as number;
    }
    this.#within80.learn(spoken, actual);
    this.#within90.learn(spoken, actual);
  }

  #shareOfAr1(): number {
    const [ewma = 1, ar1 = 1] = this.#contenders.map(({ errorSum }) =>
      Math.max(BYTES_PER_SEC_MIN, errorSum),
    );
    return 1 / (1 + (ar1 / ewma) ** WEIGHT_POWER);
  }
}
