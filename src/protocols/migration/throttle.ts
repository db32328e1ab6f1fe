/**
 * Decides when a migration needs a measure to converge, and how far its VM must be throttled.
 *
 * A sample of the guest's writes predicts that after any round, also the first. Otherwise the proof
 * is a round that neither left fewer dirty bytes nor took less time than the one before, while the
 * link ran as before.
 */
import { PRECOPY_ROUNDS_MAX } from './convergence.ts';
import { isNextRoundFutile, type MeasuredWrites, peakLoad, recentLoad } from './write-load.ts';

export interface RoundCost {
  readonly round: number;
  /** The guest memory that the round sent, and what that came to after encoding. */
  readonly sentBytes: number;
  readonly wireBytes: number;
  readonly elapsedUs: number;
  readonly remainingBytes: number;
  /** The time to send `remainingBytes`, divided by the time that the downtime limit allows. */
  readonly excess: number;
  readonly limitMs: number;
  readonly writes?: MeasuredWrites | undefined;
  /** Several rounds have not beaten the best one. */
  readonly isStalled: boolean;
}

export interface ThrottleAdvice {
  /** The VM may not converge, so whatever does not slow it is worth trying. */
  readonly isDoubtful: boolean;
  /** The guest's sampled writes call for `percent`, whatever the rounds have shown. */
  readonly isPredicted?: boolean;
  /** The throttle for the next round; null if it stays as it is. */
  readonly percent: number | null;
}

/** A shorter round proves nothing alone: it is noisy, and waiting for more of them costs little. */
const CONCLUSIVE_ROUND_US = 1_000_000;
/** Two rounds whose rates on the wire differ by more than this factor saw a link that changed. */
const STEADY_LINK_FACTOR = 1.15;
/** A throttled round should leave at most this share of what it began with. */
const TARGET_DIRTY_RATIO = 0.5;
/** A weaker throttle lasts so much longer that the guest loses more work. This much is accepted. */
const LOST_WORK_FACTOR = 1.1;
/** A throttle that works is changed only if the guest's speed should change by this factor. */
const ADJUSTMENT_FACTOR_MIN = 2;
/**
 * A slower guest spends most of its time on being stopped and resumed, and no longer answers. So it
 * is slowed further only until each round leaves the second share.
 */
export const RESPONSIVE_PERCENT_MAX = 95;
const RESPONSIVE_SPEED_MIN = (100 - RESPONSIVE_PERCENT_MAX) / 100;
const UNRESPONSIVE_DIRTY_RATIO = 1 / 3;
/** A guest whose load comes and goes could otherwise keep its migration from ever ending. */
const EASINGS_MAX = 3;
/** A throttle is tightened after a round that left more than this share. */
const TOLERATED_DIRTY_RATIO = 0.7;
/** Dirty bytes that are this close to their peak say no more about the guest's write rate. */
const SATURATION_MARGIN = 0.02;

export class ThrottlePolicy {
  readonly #allowedPercent: number;
  #percentMax: number;
  #percent = 0;
  #isRuledOut = false;
  #previous: (RoundCost & { readonly hasFailed: boolean }) | null = null;
  #peakRemainingBytes = 0;
  #easings = 0;

  constructor(percentMax: number) {
    this.#allowedPercent = percentMax;
    this.#percentMax = percentMax;
  }

  /** The throttle in force. */
  get percent(): number {
    return this.#percent;
  }

  /** The share of its normal speed at which the guest runs. */
  get speed(): number {
    return 1 - this.#percent / 100;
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
    const advice =
      this.#percent === 0
        ? this.#adviseAtFullSpeed(cost, dirtyRatio, hasFailed)
        : this.#adviseWhileThrottled(cost, dirtyRatio);
    this.#previous = { ...cost, hasFailed };
    this.#peakRemainingBytes = Math.max(this.#peakRemainingBytes, cost.remainingBytes);
    const mayChange = this.canTighten || (advice.percent ?? this.#percent) < this.#percent;
    return {
      ...advice,
      isDoubtful: advice.isDoubtful || cost.isStalled,
      percent: mayChange ? advice.percent : null,
    };
  }

  /** The throttle that leaves at most `share` of the guest's writes, and makes a clear difference. */
  percentToCut(share: number): number {
    return this.#percentOfSpeed(this.speed * Math.min(share, 1 / ADJUSTMENT_FACTOR_MIN));
  }

  #adviseAtFullSpeed(cost: RoundCost, dirtyRatio: number, hasFailed: boolean): ThrottleAdvice {
    const previous = this.#previous;
    const { elapsedUs, limitMs, isStalled } = cost;
    const linkBytesPerSec = Math.max(
      cost.writes?.linkBytesPerSec ?? 0,
      (cost.wireBytes / elapsedUs) * 1e6,
    );
    const writes = cost.writes && { ...cost.writes, linkBytesPerSec };
    const isLong = elapsedUs >= CONCLUSIVE_ROUND_US;
    const isPredicted =
      isLong && writes !== undefined && isNextRoundFutile(writes, elapsedUs, limitMs * 1000);
    const isProven =
      previous !== null && isSameRate(previous, cost)
        ? hasFailed && (isLong || isStalled)
        : hasFailed && isStalled && previous?.hasFailed === true;
    if (!isPredicted && !isProven && cost.round < PRECOPY_ROUNDS_MAX)
      return { isDoubtful: isLong && !fitsInTime(cost, dirtyRatio), percent: null };
    const roundLoad = isPredicted
      ? 0
      : this.#loadOf(cost, Math.max(dirtyRatio, TOLERATED_DIRTY_RATIO));
    const load = Math.max(roundLoad, writes === undefined ? 0 : peakLoad(writes));
    return { isDoubtful: true, isPredicted, percent: this.#percentFor(load) };
  }

  #adviseWhileThrottled(cost: RoundCost, dirtyRatio: number): ThrottleAdvice {
    const isTooWeak = cost.isStalled || dirtyRatio > TOLERATED_DIRTY_RATIO;
    const ratio = isTooWeak ? Math.max(dirtyRatio, TOLERATED_DIRTY_RATIO) : dirtyRatio;
    const percent = this.#percentFor(this.#loadOf(cost, ratio));
    const speedFactor = (100 - percent) / (100 - this.#percent);
    const isLong = cost.elapsedUs >= CONCLUSIVE_ROUND_US;
    // In QEMU's stream a round begins before its throttle, and leaves the pages of that moment too.
    const isCalm =
      isLong &&
      cost.writes !== undefined &&
      recentLoad(cost.writes, cost.elapsedUs / 2) < TARGET_DIRTY_RATIO;
    const mayTighten = isTooWeak || (isLong && speedFactor <= 1 / ADJUSTMENT_FACTOR_MIN);
    if (speedFactor < 1 && mayTighten && (cost.isStalled || !isCalm))
      return { isDoubtful: true, percent };
    const isTooStrong = isLong && (percent === 0 || speedFactor >= ADJUSTMENT_FACTOR_MIN);
    const mayEase = isTooStrong && this.#easings < EASINGS_MAX;
    return { isDoubtful: false, percent: mayEase ? percent : null };
  }

  onApplied(percent: number): void {
    if (percent < this.#percent) this.#easings += 1;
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

  /** The throttle in force was eased to `percent`, and may not exceed that again. */
  limitTo(percent: number): void {
    this.#percent = percent;
    this.#percentMax = percent;
  }

  allowAgain(): void {
    this.#isRuledOut = false;
    this.#percentMax = this.#allowedPercent;
  }

  /**
   * At the share `speed` of its normal speed, a guest loses (1 - speed) / (1 - speed * load) times
   * the work that a pause for the next round would cost it. This picks the highest speed at which
   * that stays within `LOST_WORK_FACTOR`, and at which rounds shrink briskly.
   */
  #percentFor(load: number): number {
    const forLostWork = (LOST_WORK_FACTOR - 1) / Math.max(0, LOST_WORK_FACTOR * load - 1);
    const forAnswers = Math.min(RESPONSIVE_SPEED_MIN, UNRESPONSIVE_DIRTY_RATIO / load);
    const speed = Math.min(1, TARGET_DIRTY_RATIO / load, Math.max(forLostWork, forAnswers));
    return this.#percentOfSpeed(speed);
  }

  #percentOfSpeed(speed: number): number {
    return Math.min(this.#percentMax, 100 - Math.floor(100 * speed));
  }

  /** The guest's load at full speed, judged by a round that left `dirtyRatio` of what it sent. */
  #loadOf(cost: RoundCost, dirtyRatio: number): number {
    return (dirtyRatio * this.#writesPerDirtyPage(cost)) / this.speed;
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
