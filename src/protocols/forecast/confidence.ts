/**
 * How far off forecasts of a link are: adaptive conformal intervals (Gibbs and Candes, 2021) over errors as ratios. Where too
 * little is known the interval is unknown, never invented.
 */
import type { Interval } from '../../ports/placement.ts';

const SCORES_MAX = 200;
/** How quickly the width follows what was missed. More would widen intervals beyond use. */
const PACE = 0.02;

export class Confidence {
  /** The share of actual values that the interval is to miss. */
  readonly #missed: number;
  /** Errors as |ln(actual / forecast)|, the oldest first, and the same sorted. */
  readonly #scores: number[] = [];
  readonly #sorted: number[] = [];
  #level: number;

  /** `wanted`: the share that is to lie within, such as 0.9. */
  constructor(wanted: number) {
    this.#missed = 1 - wanted;
    this.#level = this.#missed;
  }

  /** Null while it is unknown. */
  interval(forecast: number): Interval | null {
    const width = this.#width();
    return width === null
      ? null
      : { low: forecast * Math.exp(-width), high: forecast * Math.exp(width) };
  }

  /** Records the outcome of a forecast. */
  learn(forecast: number, actual: number): void {
    const score = Math.abs(Math.log(actual / forecast));
    const width = this.#width();
    if (width !== null) this.#level += PACE * (this.#missed - (score > width ? 1 : 0));
    this.#scores.push(score);
    this.#sorted.splice(placeOf(score, this.#sorted), 0, score);
    if (this.#scores.length <= SCORES_MAX) return;
    this.#sorted.splice(placeOf(this.#scores.shift() as number, this.#sorted), 1);
  }

  /** Never wider than the worst error that was seen, once there are enough of them to speak of a share. */
  #width(): number | null {
    const count = this.#sorted.length;
    if (Math.ceil((1 - this.#missed) * (count + 1)) > count) return null;
    const rank = Math.ceil((1 - this.#level) * (count + 1));
    return this.#sorted[Math.min(count, Math.max(1, rank)) - 1] ?? null;
  }
}

/** The index of the first entry that is at least `score`. */
function placeOf(score: number, sorted: readonly number[]): number {
  let [low, high] = [0, sorted.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((sorted[middle] as number) < score) low = middle + 1;
    else high = middle;
  }
  return low;
}
