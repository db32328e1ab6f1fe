/**
 * Tracks the dirty bytes left after each round: whether they still shrink, and their recent minima.
 */

/**
 * A pre-copy round counts as progress if it leaves fewer dirty bytes than this share of the best
 * round so far.
 */
const PROGRESS_DIRTY_RATIO_MAX = 0.9;
/**
 * A round counts as a dip in the workload, and so a good moment to pause the VM, if its dirty bytes
 * are within this factor of the recent minimum.
 */
const DIP_TOLERANCE_FACTOR = 1.1;
/**
 * How many recent rounds are searched for the fewest dirty bytes, and how many may be spent waiting
 * for a periodic workload to dip that low again.
 */
export const DIP_WINDOW_ROUNDS = 6;

export interface DirtyBytesTrend {
  /** The fewest dirty bytes left by any recent round, including this one. */
  readonly recentMinDirtyBytes: number;
  /**
   * The dirty bytes left by the last round that made progress. Reset whenever a new measure, such
   * as throttling, is taken to force convergence.
   */
  readonly lastProgressDirtyBytes: number;
  /**
   * How many pre-copy rounds in a row have failed to leave clearly fewer dirty bytes than
   * `lastProgressDirtyBytes`.
   */
  readonly stalledRounds: number;
  /** This round left more dirty bytes than the previous round, or barely fewer. */
  readonly hasFailedToShrink: boolean;
  /**
   * Whether to delay the switchover for another pre-copy round. True if a recent round left clearly
   * fewer dirty bytes than this one, so that the guest's writes may dip again, and the limit on
   * such extra rounds is not reached.
   */
  readonly shouldAwaitDip: boolean;
}

export class DirtyTrendTracker {
  #recentDirtyBytes: number[] = [];
  #lastProgressDirtyBytes: number | null = null;
  #stalledRounds = 0;
  #roundsAwaitingDip = 0;

  /** Records the dirty bytes left after a pre-copy round, and returns the new trend. */
  add(remainingBytes: number): DirtyBytesTrend {
    const previous = this.#recentDirtyBytes.at(-1);
    this.#recentDirtyBytes = [...this.#recentDirtyBytes, remainingBytes].slice(-DIP_WINDOW_ROUNDS);
    if (
      this.#lastProgressDirtyBytes === null ||
      remainingBytes < this.#lastProgressDirtyBytes * PROGRESS_DIRTY_RATIO_MAX
    ) {
      this.#lastProgressDirtyBytes = remainingBytes;
      this.#stalledRounds = 0;
    } else {
      this.#stalledRounds += 1;
    }
    const leastBytes = Math.min(...this.#recentDirtyBytes);
    const isAtDip = remainingBytes <= leastBytes * DIP_TOLERANCE_FACTOR;
    return {
      recentMinDirtyBytes: leastBytes,
      lastProgressDirtyBytes: this.#lastProgressDirtyBytes,
      stalledRounds: this.#stalledRounds,
      hasFailedToShrink:
        previous !== undefined && remainingBytes > previous * PROGRESS_DIRTY_RATIO_MAX,
      shouldAwaitDip: !isAtDip && this.#roundsAwaitingDip < DIP_WINDOW_ROUNDS,
    };
  }

  /** Counts an extra pre-copy round that was run only to wait for a dip in the guest's writes. */
  countRoundAwaitingDip(): void {
    this.#roundsAwaitingDip += 1;
  }

  /** Resets the stall count, so that a new convergence measure has a few rounds to take effect. */
  resetStallCount(): void {
    this.#lastProgressDirtyBytes = null;
    this.#stalledRounds = 0;
  }
}
