/**
 * Forecasts a link's mean rate over the next 30 seconds, from five-second samples taken while it
 * was saturated. Other samples would measure the sender instead. Two predictors run in parallel,
 * weighted by their errors in the last hour.
 */
import type { LinkForecast } from '../../ports/placement.ts';
import { Confidence } from './confidence.ts';
import { Drift } from './drift.ts';
import { Ar1, Ewma, type Predictor } from './predictors.ts';

export const SAMPLE_SECONDS = 5;
/** The forecast is the mean of this many future samples. */
export const HORIZON = 6;
/** How many recent forecast errors are kept for each predictor: one hour's worth. */
const ERRORS_MAX = 720;
/** A floor for samples, because errors are ratios and a rate of 0 would break them. */
const BYTES_PER_SEC_MIN = 1;
/**
 * Each predictor's weight is inversely proportional to its recent error raised to this power, so a
 * third more error gives a tenth of the weight. Predictors with similar errors are averaged, which
 * beats either one alone.
 */
const WEIGHT_POWER = 8;

interface Contender {
  readonly predictor: Predictor;
  readonly errors: number[];
  errorSum: number;
}

/**
 * A past forecast, kept until the period that it predicted is over and its error can be measured.
 * `forecasts` has each predictor's value, and `spoken` their weighted average.
 */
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

  /** Adds the mean rate of five seconds during which the link was saturated. */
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

  /** The current forecast of the link's rate. Null before the first sample. */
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
