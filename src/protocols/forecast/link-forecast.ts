/**
 * Forecasts a link's mean rate over the next 30 seconds, from five-second samples taken while it
 * was saturated. Other samples would measure the sender instead. Two predictors run in parallel,
 * weighted by their errors in the last hour.
 */
import type { LinkForecast } from '../../ports/placement.ts';
import { ConfidenceEstimator } from './confidence.ts';
import { DriftDetector } from './drift.ts';
import { Ar1Predictor, EwmaPredictor, type Predictor } from './predictors.ts';

export const RATE_SAMPLE_DURATION_SECONDS = 5;
/** The forecast is the mean of this many future samples. */
export const HORIZON_SAMPLES = 6;
/** How many recent forecast errors are kept for each predictor: one hour's worth. */
const ERROR_HISTORY_MAX = 720;
/** A floor for samples, because errors are ratios and a rate of 0 would break them. */
const BYTES_PER_SEC_MIN = 1;
/**
 * Each predictor's weight is inversely proportional to its recent error raised to this power, so a
 * third more error gives a tenth of the weight. Predictors with similar errors are averaged, which
 * beats either one alone.
 */
const ERROR_WEIGHT_EXPONENT = 8;

interface ScoredPredictor {
  readonly predictor: Predictor;
  readonly errors: number[];
  errorSum: number;
}

/**
 * A past forecast, kept until the period that it predicted is over and its error can be measured.
 * `forecasts` has each predictor's value, and `publishedForecast` their weighted average.
 */
interface PendingForecast {
  readonly forecasts: readonly number[];
  readonly publishedForecast: number;
}

export class LinkForecaster {
  readonly #scoredPredictors: readonly ScoredPredictor[] = [
    new EwmaPredictor(),
    new Ar1Predictor(),
  ].map((predictor) => {
    return { predictor, errors: [], errorSum: 0 };
  });
  readonly #confidence80 = new ConfidenceEstimator(0.8);
  readonly #confidence90 = new ConfidenceEstimator(0.9);
  readonly #driftDetector = new DriftDetector();
  readonly #pendingForecasts: PendingForecast[] = [];
  readonly #recentSamples: number[] = [];

  /** Adds the mean rate of five seconds during which the link was saturated. */
  add(bytesPerSec: number): void {
    const value = Math.max(BYTES_PER_SEC_MIN, bytesPerSec);
    this.#recentSamples.push(value);
    if (this.#recentSamples.length > HORIZON_SAMPLES) this.#recentSamples.shift();
    if (this.#pendingForecasts.length === HORIZON_SAMPLES)
      this.#scoreForecast(this.#pendingForecasts.shift() as PendingForecast);
    const samplesSinceDrift = this.#driftDetector.add(value);
    for (const { predictor } of this.#scoredPredictors) {
      if (samplesSinceDrift !== null) predictor.reset();
      for (const sample of samplesSinceDrift ?? [value]) predictor.add(sample);
    }
    const forecasts = this.#scoredPredictors.map(
      ({ predictor }) => predictor.predictMean(HORIZON_SAMPLES) ?? value,
    );
    const [ewmaForecast = value, ar1Forecast = value] = forecasts;
    this.#pendingForecasts.push({
      forecasts,
      publishedForecast: ewmaForecast + this.#ar1Weight() * (ar1Forecast - ewmaForecast),
    });
  }

  /** The current forecast of the link's rate. Null before the first sample. */
  forecast(): LinkForecast | null {
    const publishedForecast = this.#pendingForecasts.at(-1)?.publishedForecast;
    const dominantModel = this.#scoredPredictors[this.#ar1Weight() > 0.5 ? 1 : 0]?.predictor.name;
    if (publishedForecast === undefined || dominantModel === undefined) return null;
    const [within80, within90] = [this.#confidence80, this.#confidence90].map((each) =>
      each.interval(publishedForecast),
    );
    return {
      bytesPerSec: publishedForecast,
      by: dominantModel,
      within80: within80 ?? null,
      within90: within90 ?? null,
    };
  }

  #scoreForecast({ forecasts, publishedForecast }: PendingForecast): void {
    const actualMeanRate =
      this.#recentSamples.reduce((sum, value) => sum + value, 0) / this.#recentSamples.length;
    for (const [at, scoredPredictor] of this.#scoredPredictors.entries()) {
      const error = Math.abs((forecasts[at] as number) - actualMeanRate);
      scoredPredictor.errors.push(error);
      scoredPredictor.errorSum += error;
      if (scoredPredictor.errors.length > ERROR_HISTORY_MAX)
        scoredPredictor.errorSum -= scoredPredictor.errors.shift() as number;
    }
    this.#confidence80.recordOutcome(publishedForecast, actualMeanRate);
    this.#confidence90.recordOutcome(publishedForecast, actualMeanRate);
  }

  #ar1Weight(): number {
    const [ewmaErrorSum = 1, ar1ErrorSum = 1] = this.#scoredPredictors.map(({ errorSum }) =>
      Math.max(BYTES_PER_SEC_MIN, errorSum),
    );
    return 1 / (1 + (ar1ErrorSum / ewmaErrorSum) ** ERROR_WEIGHT_EXPONENT);
  }
}
