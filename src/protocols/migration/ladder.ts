/**
 * The convergence ladder: measures taken, in this order, while pre-copy does not converge.
 *
 * 1. Compress more.
 * 2. Add streams.
 * 3. Throttle the vCPUs, as far as the operator allows.
 * 4. Raise the downtime limit, up to the operator's ceiling.
 * 5. Switch to post-copy, if allowed.
 * 6. Abort. The VM keeps running on the source.
 *
 * `ThrottlePolicy` says when the first three are due, also for a VM that may not be throttled. The
 * others follow once rounds have stalled in spite of those.
 *
 * No measure shortens the last dirty page scan. If only that breaks the downtime limit, it is added
 * to the limit, and the result says so.
 */

import { assert } from '../../util/assert.ts';
import { DwcpError, type Outcome } from '../../util/errors.ts';
import { BURST_MEMORY_ROUNDS, BurstTracker } from './bursts.ts';
import {
  type ConvergenceDecision,
  type ConvergenceInput,
  decideConvergence,
  STALLED_ROUNDS_MAX,
} from './convergence.ts';
import { type DirtyBytesTrend, DirtyTrendTracker } from './dirty-trend.ts';
import { LARGE_ROUND_BYTES, type RoundRateSample, RoundRateTracker } from './round-rate.ts';
import { type ThrottleAdvice, ThrottlePolicy } from './throttle.ts';
import type { MeasuredWrites } from './write-load.ts';

export interface LadderOptions {
  /** The downtime allowed at the start. */
  readonly maxDowntimeMs: number;
  /** The highest value to which `maxDowntimeMs` may be raised when pre-copy does not converge. */
  readonly maxDowntimeCeilingMs: number;
  /** The maximum vCPU throttle in percent, 0 to 99. 0 disables throttling. */
  readonly throttlePercentMax: number;
  /** The VM may run at the destination before all of its memory is there; default false. */
  readonly mayPostcopy?: boolean;
}

/**
 * A measure to make pre-copy converge. `ConvergenceLadder` only chooses it; the caller carries it
 * out.
 */
export type ConvergenceRemedy =
  | { readonly type: 'compress' }
  | { readonly type: 'streams' }
  | { readonly type: 'throttle'; readonly percent: number };

/**
 * The measurements of one pre-copy round. `ConvergenceLadder` adds the downtime limit and the
 * history of earlier rounds.
 */
export type RoundMeasurements = Omit<ConvergenceInput, 'maxDowntimeMs' | 'trend' | 'emptyRoundMs'> &
  RoundRateSample & {
    readonly writes?: MeasuredWrites | undefined;
  };

export type LadderDecision = {
  readonly reason: string;
} & (
  | { readonly action: 'round' | 'stopAndCopy' | 'postcopy' }
  /** The caller performs the step and reports the outcome to `onConvergenceMeasureDone`. */
  | { readonly action: 'help'; readonly help: ConvergenceRemedy }
  | { readonly action: 'abort'; readonly error: DwcpError }
);

/**
 * When the downtime limit must be raised, it is set to the lowest recently predicted downtime times
 * this factor, because predictions vary between rounds.
 */
const DOWNTIME_HEADROOM_FACTOR = 1.1;

/** A single burst is forgotten sooner, so only bursts that recur lead to a throttle. */
const ROUNDS_AWAITING_CALM_MAX = BURST_MEMORY_ROUNDS + 2;
const POSTCOPY_STEP_TEXT = 'post-copy';

interface PendingConvergenceMeasure {
  readonly help: ConvergenceRemedy;
  /** What to do next, given whether the measure was taken. Null means another round. */
  readonly decideNext: (isTaken: boolean) => LadderDecision | null;
}

export class ConvergenceLadder {
  readonly throttle: ThrottlePolicy;
  readonly #options: LadderOptions;
  #trend = new DirtyTrendTracker();
  readonly #remainingMeasures: ConvergenceRemedy[] = [{ type: 'compress' }, { type: 'streams' }];
  readonly #bursts = new BurstTracker();
  #roundsAwaitingCalm = 0;
  #roundsSinceMeasure = Number.POSITIVE_INFINITY;
  #throttledRounds = 0;
  readonly #triedMeasureTexts: string[] = [];
  #pendingMeasure: PendingConvergenceMeasure | null = null;
  readonly #rates = new RoundRateTracker();
  #emptyRoundMs = 0;
  #maxDowntimeMs: number;
  #isScanTimeAddedToLimit = false;

  constructor(options: LadderOptions) {
    this.#options = options;
    this.#maxDowntimeMs = options.maxDowntimeMs;
    this.throttle = new ThrottlePolicy(options.throttlePercentMax);
  }

  /** The downtime currently allowed. */
  get maxDowntimeMs(): number {
    return this.#maxDowntimeMs;
  }

  /** The measures tried so far to make pre-copy converge, as human-readable text. */
  get steps(): readonly string[] {
    return this.#triedMeasureTexts;
  }

  decideAfterRound(measured: RoundMeasurements): LadderDecision {
    const isThrottled = this.throttle.percent > 0;
    if (isThrottled) this.#throttledRounds += 1;
    // A throttle gets rounds of its own, and spends none of them on shortening the downtime.
    const whileThrottled = isThrottled && { round: this.#throttledRounds, needsOnlyToFit: true };
    const round = { ...this.#withLinkRate(measured), ...whileThrottled };
    this.#recordEmptyRound(measured);
    const trend = this.#trend.add(round.remainingBytes);
    const decision = this.#decide(round, trend);
    const { action, reason, scanMs, predictedDowntimeMs } = decision;
    const limitMs = this.#effectiveDowntimeLimitMs(round);
    const isScanOverLimit = scanMs > limitMs;
    this.#roundsSinceMeasure += 1;
    this.#trackBursts(measured, decision);
    const advice = this.throttle.advise({
      ...measured,
      round: round.round,
      sentBytes: measured.dataBytes ?? measured.sentBytes,
      wireBytes: measured.wireBytes ?? measured.sentBytes,
      excess:
        (predictedDowntimeMs - scanMs) / Math.max(1, limitMs - (isScanOverLimit ? 0 : scanMs)),
      limitMs,
      isStalled: action === 'stalled',
    });
    if (action === 'stopAndCopy') {
      const isLastRound = !measured.stopped && !measured.needsOnlyToFit;
      return (isLastRound && this.#awaitCalm(decision, limitMs)) || { action, reason };
    }
    if (predictedDowntimeMs <= limitMs) {
      if (trend.shouldAwaitDirtyDip) this.#trend.countRoundAwaitingDirtyDip();
      return anotherRound(decision);
    }
    const lastResort = (): LadderDecision =>
      this.#takeLastResort(decision, () => this.#decide(round, trend));
    if (isScanOverLimit && this.#isScanTheBottleneck(decision)) return lastResort();
    return this.#follow(advice, decision, lastResort);
  }

  /** Takes every measure that does not slow the VM at once, and lets it work before a throttle. */
  #follow(
    advice: ThrottleAdvice,
    decision: ConvergenceDecision,
    lastResort: () => LadderDecision,
  ): LadderDecision {
    const { isDoubtful, isPredicted, percent } = advice;
    const help = isDoubtful ? this.#remainingMeasures.shift() : undefined;
    if (help !== undefined) {
      return this.#ask(help, decision, (isTaken) => {
        if (!isTaken) return this.#follow(advice, decision, lastResort);
        this.#roundsSinceMeasure = 0;
        // Repeated pages travel cheaply only from the second encoded round on.
        if (help.type === 'compress') this.throttle.forgetRounds();
        // A prediction takes the best rate of the link, whose streams have been tuned all along.
        const mayWait = help.type === 'compress' || !isPredicted;
        return this.#follow({ ...advice, ...(mayWait && { percent: null }) }, decision, lastResort);
      });
    }
    const withoutThrottle = (): LadderDecision => {
      const hasStalled =
        decision.action === 'stalled' && this.#roundsSinceMeasure >= STALLED_ROUNDS_MAX;
      return hasStalled && !this.throttle.canTighten ? lastResort() : anotherRound(decision);
    };
    return percent === null
      ? withoutThrottle()
      : this.#askForThrottle(percent, decision, withoutThrottle);
  }

  #askForThrottle(
    percent: number,
    decision: ConvergenceDecision,
    withoutThrottle: () => LadderDecision | null,
  ): LadderDecision {
    return this.#ask({ type: 'throttle', percent }, decision, (isTaken) => {
      // A throttle that fails is lifted, and a stronger one would fail too.
      this.throttle.onApplied(isTaken ? percent : 0);
      if (isTaken) this.#trend.resetStallCount();
      else this.throttle.ruleOut();
      return isTaken ? null : withoutThrottle();
    });
  }

  #trackBursts(measured: RoundMeasurements, decision: ConvergenceDecision): void {
    const { round, sentBytes, wireBytes = sentBytes, elapsedUs } = measured;
    const { wireBytesPerMs } = this.#rates;
    const cost = { wireBytes, ms: elapsedUs / 1000 };
    this.#bursts.onRound(round, cost, wireBytesPerMs, this.throttle.speed);
    const ms = decision.predictedDowntimeMs - decision.scanMs;
    // A first round has other pages than the later ones, so it predicts a long round badly anyway.
    if (round > 1 || ms <= this.#maxDowntimeMs)
      this.#bursts.expect(round + 1, { wireBytes: ms * wireBytesPerMs, ms });
  }

  /**
   * Puts the switchover off if a burst like a recent one would break the limit. Returns null to go
   * ahead, also once neither waiting nor a throttle is left: a burst may come, but need not.
   */
  #awaitCalm(decision: ConvergenceDecision, limitMs: number): LadderDecision | null {
    const { predictedDowntimeMs, scanMs } = decision;
    const { speed, canTighten } = this.throttle;
    const overrunMs = this.#bursts.worstOverrunMs(predictedDowntimeMs - scanMs, limitMs, speed);
    const worstMs = predictedDowntimeMs + overrunMs;
    if (worstMs <= limitMs) return null;
    const reason = `a burst of writes like a recent one would need ${worstMs} ms of downtime, above the limit of ${limitMs} ms`;
    const doubt = { ...decision, reason };
    this.#roundsAwaitingCalm += 1;
    if (this.#roundsAwaitingCalm <= ROUNDS_AWAITING_CALM_MAX) return anotherRound(doubt);
    if (!canTighten) return null;
    this.#roundsAwaitingCalm = 0;
    return this.#askForThrottle(this.throttle.percentToCut(limitMs / worstMs), doubt, () => null);
  }

  #ask(
    help: ConvergenceRemedy,
    { reason }: ConvergenceDecision,
    decideNext: PendingConvergenceMeasure['decideNext'],
  ): LadderDecision {
    this.#pendingMeasure = { help, decideNext };
    return { action: 'help', help, reason: `${describeConvergenceMeasure(help)}: ${reason}` };
  }

  /** Records that the caller has eased the throttle for the rest of the migration. */
  onThrottleLimited(percent: number, why: string): string {
    const text = `${describeConvergenceMeasure({ type: 'throttle', percent })}, ${why}`;
    this.throttle.limitTo(percent);
    this.#triedMeasureTexts.push(text);
    return text;
  }

  /** Judges a round of a held migration, for which no measure is taken. */
  evaluateHeldMigrationRound(measured: RoundMeasurements): ConvergenceDecision {
    const round = this.#withLinkRate(measured);
    this.#recordEmptyRound(measured);
    return this.#decide(round, this.#trend.add(round.remainingBytes));
  }

  /** Forgets how earlier rounds developed, because the VM has written for a while without one. */
  forgetRounds(): void {
    this.#trend = new DirtyTrendTracker();
    this.#throttledRounds = 0;
    this.#bursts.forgetPrediction();
    this.throttle.forgetRounds();
  }

  /** Takes the link's rate from a round after which nothing is decided. */
  recordRate(round: RoundRateSample): void {
    this.#rates.add(round);
  }

  #withLinkRate(measured: RoundMeasurements): RoundMeasurements {
    this.#rates.add(measured);
    return { ...measured, ...this.#rates.rateFor(measured.remainingBytes) };
  }

  #recordEmptyRound({ sentBytes, elapsedUs }: RoundMeasurements): void {
    if (sentBytes >= LARGE_ROUND_BYTES) return;
    const elapsedMs = elapsedUs / 1000;
    this.#emptyRoundMs =
      this.#emptyRoundMs === 0 ? elapsedMs : Math.min(this.#emptyRoundMs, elapsedMs);
  }

  /**
   * Takes the outcome of a measure that the caller was asked to carry out, such as throttling.
   * `text` describes the outcome. If `next` is null, another round should show the effect.
   */
  onConvergenceMeasureDone(outcome: Outcome<void>): {
    readonly text: string;
    readonly next: LadderDecision | null;
  } {
    const pending = this.#pendingMeasure;
    assert(pending !== null, 'an outcome arrives only for a requested ladder step');
    this.#pendingMeasure = null;
    const what = describeConvergenceMeasure(pending.help);
    const text = outcome.ok ? what : `${what}: not possible, ${outcome.error.message}`;
    this.#triedMeasureTexts.push(text);
    return { text, next: pending.decideNext(outcome.ok) };
  }

  #decide(round: RoundMeasurements, trend: DirtyBytesTrend): ConvergenceDecision {
    const emptyRoundMs = this.#emptyRoundMs;
    return decideConvergence({
      ...round,
      emptyRoundMs,
      maxDowntimeMs: this.#effectiveDowntimeLimitMs(round),
      trend,
    });
  }

  #effectiveDowntimeLimitMs({ scanMs = 0 }: RoundMeasurements): number {
    return this.#maxDowntimeMs + (this.#isScanTimeAddedToLimit ? scanMs : 0);
  }

  #takeLastResort(
    stalledDecision: ConvergenceDecision,
    decideAgain: () => ConvergenceDecision,
  ): LadderDecision {
    const { reason, bestRecentDowntimeMs, scanMs } = stalledDecision;
    const retryWithNewLimit = (step: string): LadderDecision => {
      this.#triedMeasureTexts.push(step);
      this.#trend.resetStallCount();
      const action = decideAgain().action === 'stopAndCopy' ? 'stopAndCopy' : 'round';
      return { action, reason: `${step}: ${reason}` };
    };
    const { maxDowntimeCeilingMs } = this.#options;
    const mayRaiseLimit = this.#maxDowntimeMs < maxDowntimeCeilingMs;
    if (
      this.#isScanTheBottleneck(stalledDecision) &&
      (scanMs > this.#maxDowntimeMs || !mayRaiseLimit)
    ) {
      this.#isScanTimeAddedToLimit = true;
      return retryWithNewLimit(
        `the last dirty page scan adds ${scanMs} ms to the downtime limit of ${this.#maxDowntimeMs} ms`,
      );
    }
    if (mayRaiseLimit) {
      const previousLimitMs = this.#maxDowntimeMs;
      const neededDowntimeMs = Math.ceil(bestRecentDowntimeMs * DOWNTIME_HEADROOM_FACTOR);
      // The downtime limit is raised at most twice: first to just above the lowest recently
      // predicted downtime, then to the operator's ceiling.
      const isFirstDowntimeRaise =
        previousLimitMs === this.#options.maxDowntimeMs && neededDowntimeMs > previousLimitMs;
      this.#maxDowntimeMs = isFirstDowntimeRaise
        ? Math.min(maxDowntimeCeilingMs, neededDowntimeMs)
        : maxDowntimeCeilingMs;
      return retryWithNewLimit(
        `${this.#maxDowntimeMs} ms of downtime instead of ${previousLimitMs} ms`,
      );
    }
    if (this.#options.mayPostcopy) {
      this.#triedMeasureTexts.push(POSTCOPY_STEP_TEXT);
      return { action: 'postcopy', reason: `${POSTCOPY_STEP_TEXT}: ${reason}` };
    }
    // Or a scheduled cutover, which is retried without end, would slow the VM in vain each time.
    this.throttle.ruleOut();
    return { action: 'abort', reason, error: this.#cannotConvergeError(reason) };
  }

  /** Whether the dirty pages would fit into the downtime limit, were it not for their scan. */
  #isScanTheBottleneck({ predictedDowntimeMs, scanMs }: ConvergenceDecision): boolean {
    return !this.#isScanTimeAddedToLimit && predictedDowntimeMs - scanMs <= this.#maxDowntimeMs;
  }

  #cannotConvergeError(reason: string): DwcpError {
    const { throttlePercentMax } = this.#options;
    const triedText =
      this.#triedMeasureTexts.length === 0 ? '' : ` (tried: ${this.#triedMeasureTexts.join('; ')})`;
    const throttleHint = throttlePercentMax === 0 ? ', allow vCPU throttling (--throttle)' : '';
    return new DwcpError('ERR_DWCP_NOT_CONVERGING', `${reason}${triedText}`, {
      hint: `Allow more downtime (--max-downtime, or --max-downtime-ceiling to let dwcp raise it as needed)${throttleHint}, raise the bandwidth limit (--max-bandwidth), or lower the write rate in the guest.`,
    });
  }
}

function anotherRound({ reason }: ConvergenceDecision): LadderDecision {
  return { action: 'round', reason };
}

function describeConvergenceMeasure(help: ConvergenceRemedy): string {
  switch (help.type) {
    case 'compress':
      return 'compress more';
    case 'streams':
      return 'more streams';
    case 'throttle':
      return help.percent === 0 ? 'lift the throttle' : `throttle the vCPUs by ${help.percent} %`;
  }
}
