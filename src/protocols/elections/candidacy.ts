/**
 * One host's candidacy for one lease.
 *
 *   waiting -> acquiring -> holding -> resigning -> waiting        waiting -> ended
 *
 * The holder counts its time from before it proposed its latest renewal, and a candidate from after
 * it applied that renewal. So the holder's term ends before anyone takes over, unless the rates of
 * their clocks differ by more than the margin. Guarded writes do not depend on that.
 */

import type { LeaseChange, LeaseRecord } from '../../ports/ownership/collections.ts';
import { assert } from '../../util/assert.ts';
import { PhaseMachine, type Transitions } from '../phases.ts';

/** The share of its time to live for which a holder trusts a lease. The rest is the margin. */
const TRUSTED_TTL_FRACTION = 0.9;
const RENEWALS_PER_TTL = 3;
/** How long the callback may clean up before the lease is released anyway. */
export const CALLBACK_CLEAN_UP_TIMEOUT_US = 500_000;
const PROPOSAL_RETRY_DELAY_US = 100_000;
const BACK_OFF_MIN_US = 1_000_000;
const BACK_OFF_MAX_US = 30_000_000;
/** After a term of this length, earlier failures of the callback no longer count. */
const BACK_OFF_RESET_AFTER_US = 60_000_000;

export type CandidacyEvent =
  /** Time has passed, or the log has changed. */
  | { readonly type: 'check' }
  /** `sentUs` is a time before the change was first proposed. */
  | {
      readonly type: 'answered';
      readonly change: LeaseChange;
      readonly isApplied: boolean;
      readonly sentUs: number;
    }
  /** The callback has returned or thrown. */
  | { readonly type: 'returned'; readonly hasFailed: boolean }
  | { readonly type: 'withdraw' };

/** `lease` is the record in this host's applied log. */
export type CandidacyInput = CandidacyEvent & {
  readonly nowUs: number;
  readonly lease: LeaseRecord | null;
};

export type TermEndReason = 'expired' | 'deposed' | 'failed' | 'withdrawn';

export type CandidacyEffect =
  /** It may replace an earlier change that has not been proposed yet. */
  | { readonly type: 'propose'; readonly change: LeaseChange }
  /** Run the callback. */
  | { readonly type: 'begin'; readonly token: number }
  /** Abort the callback's signal. */
  | { readonly type: 'abort'; readonly why: TermEndReason }
  | { readonly type: 'end' };

export interface CandidacyOptions {
  readonly host: string;
  readonly name: string;
  readonly ttlMs: number;
}

type Phase = 'waiting' | 'acquiring' | 'holding' | 'resigning' | 'ended';

const TRANSITIONS: Transitions<Phase> = {
  waiting: ['acquiring', 'ended'],
  acquiring: ['holding', 'resigning', 'waiting'],
  holding: ['resigning'],
  resigning: ['waiting'],
  ended: [],
};

export class Candidacy {
  readonly #options: CandidacyOptions;
  readonly #ttlUs: number;
  readonly #phase = new PhaseMachine<Phase>('a candidacy', TRANSITIONS, 'waiting');
  #effects: CandidacyEffect[] = [];
  /** The latest revision of the lease, and when this host first saw it. */
  #observedLease = { revision: 0, sinceUs: 0 };
  #leaseTerm = { token: 0, beganUs: 0, untilUs: 0 };
  /** The change whose answer is awaited. */
  #pendingChange: LeaseChange | null = null;
  /** The earliest time for this phase's next proposal. */
  #nextProposalAtUs = 0;
  #backOff = { untilUs: 0, nextUs: BACK_OFF_MIN_US };
  #wakeAtUs: number | null = null;
  #isCallbackRunning = false;
  #isWithdrawn = false;

  constructor(options: CandidacyOptions) {
    this.#options = options;
    this.#ttlUs = options.ttlMs * 1000;
  }

  /** When the next `check` is due, if nothing else happens. */
  get wakeAtUs(): number | null {
    return this.#wakeAtUs;
  }

  /** The lease is given up, and only the callback of its term keeps this candidacy from going on. */
  get isBlockedByCallback(): boolean {
    return this.#phase.is('waiting') && this.#isCallbackRunning;
  }

  step(input: CandidacyInput): readonly CandidacyEffect[] {
    this.#effects = [];
    this.#wakeAtUs = null;
    const revision = input.lease?.revision ?? 0;
    if (revision !== this.#observedLease.revision)
      this.#observedLease = { revision, sinceUs: input.nowUs };
    if (input.type === 'answered' && input.change === this.#pendingChange)
      this.#onProposalAnswer(input);
    if (input.type === 'returned') this.#onCallbackReturned(input);
    if (input.type === 'withdraw') this.#withdraw();
    if (this.#phase.is('holding')) this.#stepHolding(input);
    if (this.#phase.is('resigning')) this.#stepReleasing(input);
    if (this.#phase.is('waiting')) this.#stepWaiting(input);
    return this.#effects;
  }

  #onProposalAnswer({
    isApplied,
    sentUs,
    nowUs,
    lease,
  }: CandidacyInput & { type: 'answered' }): void {
    this.#pendingChange = null;
    if (!isApplied) {
      this.#nextProposalAtUs = nowUs + PROPOSAL_RETRY_DELAY_US;
      if (this.#phase.is('acquiring')) this.#phase.enter('waiting');
      return;
    }
    assert(lease !== null, 'an applied change is in the log');
    this.#nextProposalAtUs = sentUs + Math.floor(this.#ttlUs / RENEWALS_PER_TTL);
    const trustedUntilUs = sentUs + Math.floor(this.#ttlUs * TRUSTED_TTL_FRACTION);
    if (this.#phase.is('holding')) {
      this.#leaseTerm.untilUs = trustedUntilUs;
    } else if (nowUs >= trustedUntilUs) {
      // The answer came too late for a term. A faster host gets the first try.
      this.#backOff.untilUs = nowUs + PROPOSAL_RETRY_DELAY_US;
      this.#phase.enter('resigning');
    } else {
      this.#leaseTerm = { token: lease.token, beganUs: nowUs, untilUs: trustedUntilUs };
      this.#isCallbackRunning = true;
      this.#phase.enter('holding');
      this.#effects.push({ type: 'begin', token: lease.token });
    }
  }

  #onCallbackReturned({ hasFailed, nowUs }: CandidacyInput & { type: 'returned' }): void {
    assert(this.#isCallbackRunning, 'only a running callback returns');
    this.#isCallbackRunning = false;
    if (!hasFailed) return;
    const delayUs =
      nowUs - this.#leaseTerm.beganUs < BACK_OFF_RESET_AFTER_US
        ? this.#backOff.nextUs
        : BACK_OFF_MIN_US;
    this.#backOff = { untilUs: nowUs + delayUs, nextUs: Math.min(2 * delayUs, BACK_OFF_MAX_US) };
    if (this.#phase.is('holding')) this.#resign('failed', nowUs);
  }

  #withdraw(): void {
    this.#isWithdrawn = true;
    if (!this.#phase.is('acquiring')) return;
    this.#pendingChange = null;
    this.#phase.enter('resigning');
  }

  #stepHolding({ nowUs, lease }: CandidacyInput): void {
    const { host, name } = this.#options;
    const { token, untilUs: trustedUntilUs } = this.#leaseTerm;
    if (this.#isWithdrawn) return this.#resign('withdrawn', nowUs);
    if (lease?.host !== host || lease.token !== token) return this.#resign('deposed', nowUs);
    if (nowUs >= trustedUntilUs) return this.#resign('expired', nowUs);
    const mayRenew = this.#pendingChange === null && nowUs >= this.#nextProposalAtUs;
    if (mayRenew) this.#propose({ type: 'renew', name, token });
    this.#wakeAtUs =
      this.#pendingChange === null
        ? Math.min(this.#nextProposalAtUs, trustedUntilUs)
        : trustedUntilUs;
  }

  #resign(why: TermEndReason, nowUs: number): void {
    this.#pendingChange = null;
    this.#nextProposalAtUs = nowUs + CALLBACK_CLEAN_UP_TIMEOUT_US;
    this.#phase.enter('resigning');
    this.#effects.push({ type: 'abort', why });
  }

  #stepReleasing({ nowUs }: CandidacyInput): void {
    if (this.#isCallbackRunning && nowUs < this.#nextProposalAtUs) {
      this.#wakeAtUs = this.#nextProposalAtUs;
      return;
    }
    this.#effects.push({ type: 'propose', change: { type: 'release', name: this.#options.name } });
    this.#nextProposalAtUs = nowUs + PROPOSAL_RETRY_DELAY_US;
    this.#phase.enter('waiting');
  }

  #stepWaiting({ nowUs, lease }: CandidacyInput): void {
    if (this.#isCallbackRunning) return;
    if (this.#isWithdrawn) {
      this.#phase.enter('ended');
      this.#effects.push({ type: 'end' });
      return;
    }
    const { host, name, ttlMs } = this.#options;
    // This host knows that it has no term, so it need not wait for a lease in its own name.
    const isLeaseFree = lease === null || lease.host === host;
    const expiresUs = isLeaseFree ? 0 : this.#observedLease.sinceUs + lease.ttlMs * 1000;
    const acquireAtUs = Math.max(expiresUs, this.#nextProposalAtUs, this.#backOff.untilUs);
    if (nowUs < acquireAtUs) {
      this.#wakeAtUs = acquireAtUs;
      return;
    }
    this.#phase.enter('acquiring');
    this.#propose({ type: 'acquire', name, ttlMs, ifRevision: this.#observedLease.revision });
  }

  #propose(change: LeaseChange): void {
    this.#pendingChange = change;
    this.#effects.push({ type: 'propose', change });
  }
}
