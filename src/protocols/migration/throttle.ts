/**
 * Decides whether a VM must be throttled, and by how much.
 *
 * A first round only raises doubts, because it does not show what a repeated page costs. The proof
 * is a round that neither left fewer dirty bytes nor took less time than the one before, while the
 * link ran as before.
 */
import { PRECOPY_ROUNDS_MAX } from './convergence.ts';

export interface RoundCost {
  readonly round: number;
  /** The guest memory that the round sent, and what that came to after encoding. */
  readonly sentBytes: number;
  readonly wireBytes: number;
  readonly elapsedUs: number;
  readonly remainingBytes: number;
  /** The time to send `remainingBytes`, divided by the time that the downtime limit allows. */
  readonly excess: number;
  /** Several rounds have not beaten the best one. */
  readonly isStalled: boolean;
}

export interface ThrottleAdvice {
  /** The VM may not converge, so whatever does not slow it is worth trying. */
  readonly isDoubtful: boolean;
  /** The throttle for the next round; null if it stays as it is. */
  readonly percent: number | null;
}

/** A shorter round proves nothing alone: it is noisy, and waiting for more of them costs little. */
const CONCLUSIVE_ROUND_US = 1_000_000;
/** Two rounds whose rates on the wire differ by more than this factor saw a link that changed. */
const STEADY_LINK_FACTOR = 1.15;
/**
 * A throttled round should leave this share of what it began with. A weaker throttle lasts so much
 * longer that the guest loses more work.
 */
const TARGET_DIRTY_RATIO = 0.4;
/** A throttle is tightened after a round that left more than this share. */
const TOLERATED_DIRTY_RATIO = 0.7;
/** Dirty bytes that are this close to their peak say no more about the guest's write rate. */
const SATURATION_MARGIN = 0.02;

export class ThrottlePolicy {
  readonly #percentMax: number;
  #percent = 0;
  #isRuledOut = false;
  #previous: (RoundCost & { readonly hasFailed: boolean }) | null = null;
  #peakRemainingBytes = 0;

  constructor(percentMax: number) {
    this.#percentMax = percentMax;
  }

  /** The throttle in force. */
  get percent(): number {
    return this.#percent;
  }

  get canTighten(): boolean {
    return !this.#isRuledOut && this.#percent < this.#percentMax;
  }

  advise(cost: RoundCost): ThrottleAdvice {
    const previous = this.#previous;
    const dirtyRatio =
      cost.remainingBytes / Math.max(1, previous?.remainingBytes ?? cost.sentBytes);
    // If only the changed parts of pages travel, rounds get shorter before they get smaller.
    const timeRatio = cost.elapsedUs / (previous?.elapsedUs ?? Number.POSITIVE_INFINITY);
    const hasFailed = !fitsInTime(cost, Math.min(dirtyRatio, timeRatio));
    const isLong = cost.elapsedUs >= CONCLUSIVE_ROUND_US;
    const isProven =
      previous !== null && isSameRate(previous, cost)
        ? hasFailed && (isLong || cost.isStalled)
        : hasFailed && cost.isStalled && previous?.hasFailed === true;
    const mustTighten =
      this.#percent === 0
        ? isProven || cost.round >= PRECOPY_ROUNDS_MAX
        : cost.isStalled || dirtyRatio > TOLERATED_DIRTY_RATIO;
    const load = Math.max(dirtyRatio, TOLERATED_DIRTY_RATIO) * this.#writesPerDirtyPage(cost);
    this.#previous = { ...cost, hasFailed };
    this.#peakRemainingBytes = Math.max(this.#peakRemainingBytes, cost.remainingBytes);
    return {
      isDoubtful: mustTighten || (isLong && !fitsInTime(cost, dirtyRatio)),
      percent: mustTighten ? this.#percentFor(load) : null,
    };
  }

  onApplied(percent: number): void {
    this.#percent = percent;
  }

  /** The next round cannot be compared with the last one. */
  forgetRounds(): void {
    this.#previous = null;
  }

  /** The VM cannot be throttled, or no throttle was enough. */
  ruleOut(): void {
    this.#isRuledOut = true;
  }

  allowAgain(): void {
    this.#isRuledOut = false;
  }

  #percentFor(load: number): number {
    const speedPercent = ((100 - this.#percent) * TARGET_DIRTY_RATIO) / load;
    return Math.min(this.#percentMax, 100 - Math.floor(speedPercent));
  }

  /**
   * A page counts once however often it is written, so dirty bytes understate the write rate. This
   * corrects that for random writes to a working set, whose size is taken to be the earlier peak.
   */
  #writesPerDirtyPage({ remainingBytes }: RoundCost): number {
    const share = remainingBytes / this.#peakRemainingBytes;
    const isWithinWorkingSet = share > 0 && share <= 1 + SATURATION_MARGIN;
    if (!isWithinWorkingSet) return 1;
    const dirtyShare = Math.min(share, 1 - SATURATION_MARGIN);
    return -Math.log(1 - dirtyShare) / dirtyShare;
  }
}

/** Whether rounds that each shrink by `ratio` reach the downtime limit before they run out. */
function fitsInTime({ round, excess }: RoundCost, ratio: number): boolean {
  return excess * Math.min(1, ratio) ** Math.max(1, PRECOPY_ROUNDS_MAX - round) <= 1;
}

function isSameRate(one: RoundCost, other: RoundCost): boolean {
  const factor = one.wireBytes / one.elapsedUs / (other.wireBytes / other.elapsedUs);
  return factor <= STEADY_LINK_FACTOR && factor >= 1 / STEADY_LINK_FACTOR;
}
