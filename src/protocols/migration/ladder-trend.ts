/**
 * Tracks the dirty bytes left after each round: whether they still shrink, and their recent minima.
 */

/** A round counts as progress if it leaves less than this share of the best remainder so far. */
const PROGRESS_SHARE = 0.9;
/** A remainder within this factor of the recent minimum counts as a low point. */
const LOW_POINT_SHARE = 1.1;
/** The number of recent rounds in which a periodic workload is expected to show its low point. */
export const LOW_POINT_ROUNDS = 6;

export interface Trend {
  /** The smallest remainder of the recent rounds, including this round. */
  readonly leastBytes: number;
  /** The last remainder that counted as progress since the convergence ladder's last step. */
  readonly bestBytes: number;
  /** Rounds in a row without progress against `bestBytes`. */
  readonly stalledRounds: number;
  /** The remainder grew, or barely shrank, since the previous round. */
  readonly grew: boolean;
  /**
   * A recent round left fewer bytes, and we may still spend rounds waiting for another such dip.
   */
  readonly isWorthWaiting: boolean;
}

export class RoundTrend {
  #recent: number[] = [];
  #best: number | null = null;
  #stalledRounds = 0;
  #waitedRounds = 0;

  /** Records a round's remainder and returns the new trend. */
  add(remainingBytes: number): Trend {
    const previous = this.#recent.at(-1);
    this.#recent = [...this.#recent, remainingBytes].slice(-LOW_POINT_ROUNDS);
    if (this.#best === null || remainingBytes < this.#best * PROGRESS_SHARE) {
      this.#best = remainingBytes;
      this.#stalledRounds = 0;
    } else {
      this.#stalledRounds += 1;
    }
    const leastBytes = Math.min(...this.#recent);
    const isLow = remainingBytes <= leastBytes * LOW_POINT_SHARE;
    return {
      leastBytes,
      bestBytes: this.#best,
      stalledRounds: this.#stalledRounds,
      grew: previous !== undefined && remainingBytes > previous * PROGRESS_SHARE,
      isWorthWaiting: !isLow && this.#waitedRounds < LOW_POINT_ROUNDS,
    };
  }

  /** Counts a round that was spent waiting for a low point. */
  waited(): void {
    this.#waitedRounds += 1;
  }

  /** Resets the stall count, so that a new convergence measure has a few rounds to take effect. */
  restart(): void {
    this.#best = null;
    this.#stalledRounds = 0;
  }
}
