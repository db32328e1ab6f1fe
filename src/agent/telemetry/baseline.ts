/**
 * The usual range of one signal. Median and median deviation are not skewed by the outliers being sought. Logarithms
 * make half as unusual as double.
 */
import { median } from '../../util/median.ts';

/** A lasting change is the new usual after at most half of these. */
const VALUES_KEPT = 64;
const VALUES_MIN = 12;
/** Turns a median deviation into a standard deviation. */
const NORMAL_SCALE = 1.4826;
/** A very steady signal would otherwise make a few percent an anomaly. */
const DEVIATION_MIN = 0.1;
const SCORE_MIN = 3.5;

export interface Outlier {
  readonly value: number;
  readonly usual: number;
  /** Deviations above the usual; negative below. */
  readonly score: number;
}

export class Baseline {
  #logs: readonly number[] = [];

  /** Scores `value` against the values before. Values below 1 count as 1. */
  add(value: number): Outlier | null {
    const before = this.#logs;
    const log = Math.log(Math.max(1, value));
    this.#logs = [...before, log].slice(-VALUES_KEPT);
    if (before.length < VALUES_MIN) return null;
    const middle = median(before);
    const deviation = NORMAL_SCALE * median(before.map((each) => Math.abs(each - middle)));
    const score = (log - middle) / Math.max(DEVIATION_MIN, deviation);
    return Math.abs(score) < SCORE_MIN ? null : { value, usual: Math.exp(middle), score };
  }
}
