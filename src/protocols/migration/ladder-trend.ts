/**
 * Tracks the dirty bytes left after each round: whether they still shrink, and their recent minima.
 */

/**
 * A pre-copy round counts as progress if it leaves fewer dirty bytes than this share of the best
 * round so far.
 */
const PROGRESS_RATIO = 0.9;
/**
 * A round counts as a dip in the workload, and so a good moment to pause the VM, if its dirty bytes
 * are within this factor of the recent minimum.
 */
const LOW_POINT_FACTOR = 1.1;
/**
 * How many recent rounds are searched for the fewest dirty bytes, and how many may be spent waiting
 * for a periodic workload to dip that low again.
 */
export const LOW_POINT_ROUNDS = 6;

export interface Trend {
  /** The fewest dirty bytes left by any recent round, including this one. */
  readonly leastBytes: number;
  /**
   * The dirty bytes left by the last round that made progress. Reset whenever a new measure, such
   * as throttling, is taken to force convergence.
   */
  readonly bestBytes: number;
  /**
   * How many pre-copy rounds in a row have failed to leave clearly fewer dirty bytes than
   * `bestBytes`.
   */
  readonly stalledRounds: number;
  /** This round left more dirty bytes than the previous round, or barely fewer. */
  readonly hasGrown: boolean;
  /**
   * Whether to delay the switchover for another pre-copy round. True if a recent round left clearly
   * fewer dirty bytes than this one, so that the guest's writes may dip again, and the limit on
   * such extra rounds is not reached.
   */
  readonly isWorthWaiting: boolean;
}

export class RoundTrend {
  #recent: number[] = [];
  #best: number | null = null;
  #stalledRounds = 0;
  #waitedRounds = 0;

  /** Records the dirty bytes left after a pre-copy round, and returns the new trend. */
  add(remainingBytes: number): Trend {
    const previous = this.#recent.at(-1);
    this.#recent = [...this.#recent, remainingBytes].slice(-LOW_POINT_ROUNDS);
    if (this.#best === null || remainingBytes < this.#best * PROGRESS_RATIO) {
      this.#best = remainingBytes;
      this.#stalledRounds = 0;
    } else {
      this.#stalledRounds += 1;
    }
    const leastBytes = Math.min(...this.#recent);
    const isLow = remainingBytes <= leastBytes * LOW_POINT_FACTOR;
    return {
      leastBytes,
      bestBytes: this.#best,
      stalledRounds: this.#stalledRounds,
      hasGrown: previous !== undefined && remainingBytes > previous * PROGRESS_RATIO,
      isWorthWaiting: !isLow && this.#waitedRounds < LOW_POINT_ROUNDS,
    };
  }

  /** Counts an extra pre-copy round that was run only to wait for a dip in the guest's writes. */
  recordWaitedRound(): void {
    this.#waitedRounds += 1;
  }

  /** Resets the stall count, so that a new convergence measure has a few rounds to take effect. */
  restart(): void {
    this.#best = null;
    this.#stalledRounds = 0;
  }
}
