/**
 * Detects outliers in one signal. It uses the median and the median absolute deviation, which the
 * outliers themselves do not skew. It works on logarithms, so that half the usual value scores like
 * double.
 */
import { median } from '../../util/median.ts';

/**
 * How many recent values are kept. After a lasting change, the new level counts as normal once it
 * makes up half of them.
 */
const WINDOW_SAMPLES_MAX = 64;
const BASELINE_SAMPLES_MIN = 12;
/** Turns a median deviation into a standard deviation. */
const MAD_TO_STDDEV_FACTOR = 1.4826;
/**
 * A floor for the deviation. Without it, a change of a few percent in a very steady signal would
 * count as an anomaly.
 */
const LOG_SCALE_STDDEV_FLOOR = 0.1;
const OUTLIER_Z_SCORE_MIN = 3.5;

export interface Outlier {
  readonly value: number;
  readonly usual: number;
  /** The distance from the median in standard deviations, negative when below it. */
  readonly score: number;
}

export class Baseline {
  #recentSampleLogarithms: readonly number[] = [];

  /**
   * Records `value`, and returns an outlier if it is far from the earlier values. Values below 1
   * count as 1.
   */
  add(value: number): Outlier | null {
    const earlierLogarithms = this.#recentSampleLogarithms;
    const logarithm = Math.log(Math.max(1, value));
    this.#recentSampleLogarithms = [...earlierLogarithms, logarithm].slice(-WINDOW_SAMPLES_MAX);
    if (earlierLogarithms.length < BASELINE_SAMPLES_MIN) return null;
    const medianLogarithm = median(earlierLogarithms);
    const deviation =
      MAD_TO_STDDEV_FACTOR *
      median(earlierLogarithms.map((each) => Math.abs(each - medianLogarithm)));
    const zScore = (logarithm - medianLogarithm) / Math.max(LOG_SCALE_STDDEV_FLOOR, deviation);
    return Math.abs(zScore) < OUTLIER_Z_SCORE_MIN
      ? null
      : { value, usual: Math.exp(medianLogarithm), score: zScore };
  }
}
