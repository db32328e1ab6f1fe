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
const DIRTY_DIP_TOLERANCE_FACTOR = 1.1;
/**
 * How many recent rounds are searched for the fewest dirty bytes, and how many may be spent waiting
 * for a periodic workload to dip that low again.
 */
export const DIRTY_DIP_WINDOW_ROUNDS = 6;

export interface DirtyBytesTrend {
  /** The fewest dirty bytes left by any recent round, including this one. */
  readonly recentMinDirtyBytes: number;
  /**
   * The dirty bytes left by the last round that made progress. Reset whenever a new measure, such
   * as throttling, is taken to force convergence.
   */
  readonly dirtyBytesAtLastProgress: number;
  /**
   * How many pre-copy rounds in a row have failed to leave clearly fewer dirty bytes than
   * `dirtyBytesAtLastProgress`.
   */
  readonly stalledRounds: number;
  /** This round left more dirty bytes than the previous round, or barely fewer. */
  readonly hasFailedToShrink: boolean;
  /**
   * Whether to delay the switchover for another pre-copy round. True if a recent round left clearly
   * fewer dirty bytes than this one, so that the guest's writes may dip again, and the limit on
   * such extra rounds is not reached.
   */
  readonly shouldAwaitDirtyDip: boolean;
}

export class DirtyTrendTracker {
  #recentDirtyBytes: number[] = [];
  #dirtyBytesAtLastProgress: number | null = null;
  #stalledRounds = 0;
  #roundsAwaitingDirtyDip = 0;

  /** Records the dirty bytes left after a pre-copy round, and returns the new trend. */
  add(remainingBytes: number): DirtyBytesTrend {
    const previous = this.#recentDirtyBytes.at(-1);
    this.#recentDirtyBytes = [...this.#recentDirtyBytes, remainingBytes].slice(
      -DIRTY_DIP_WINDOW_ROUNDS,
    );
    if (
      this.#dirtyBytesAtLastProgress === null ||
      remainingBytes < this.#dirtyBytesAtLastProgress * PROGRESS_DIRTY_RATIO_MAX
    ) {
      this.#dirtyBytesAtLastProgress = remainingBytes;
      this.#stalledRounds = 0;
    } else {
      this.#stalledRounds += 1;
    }
    const recentMinDirtyBytes = Math.min(...this.#recentDirtyBytes);
    const isNearRecentMinDirty = remainingBytes <= recentMinDirtyBytes * DIRTY_DIP_TOLERANCE_FACTOR;
    return {
      recentMinDirtyBytes,
      dirtyBytesAtLastProgress: this.#dirtyBytesAtLastProgress,
      stalledRounds: this.#stalledRounds,
      hasFailedToShrink:
        previous !== undefined && remainingBytes > previous * PROGRESS_DIRTY_RATIO_MAX,
      shouldAwaitDirtyDip:
        !isNearRecentMinDirty && this.#roundsAwaitingDirtyDip < DIRTY_DIP_WINDOW_ROUNDS,
    };
  }

  /** Counts an extra pre-copy round that was run only to wait for a dip in the guest's writes. */
  countRoundAwaitingDirtyDip(): void {
    this.#roundsAwaitingDirtyDip += 1;
  }

  /** Resets the stall count, so that a new convergence measure has a few rounds to take effect. */
  resetStallCount(): void {
    this.#dirtyBytesAtLastProgress = null;
    this.#stalledRounds = 0;
  }
}
