/** The shell of one `Candidacy`: it gives the core the time and the log, and runs the callback. */
import type { Term } from '../../../api.ts';
import type { Timer } from '../../../ports/clock.ts';
import type { LeaseRecord } from '../../../ports/ownership/collections.ts';
import {
  Candidacy,
  type CandidacyEffect,
  type CandidacyEvent,
} from '../../../protocols/elections/candidacy.ts';
import type { DwcpError } from '../../../util/errors.ts';
import type { ProtocolDependencies } from '../../protocols.ts';
import type { EmbedderDependencies } from '../dependencies.ts';
import { handlerFailedError } from '../guarded.ts';
import { guardedAbortController } from '../guarded-signal.ts';
import type { LeaseProposer } from './proposer.ts';
import { createTerm, isCausedByTermEnd, termEndedError } from './term.ts';

export interface CandidateDependencies
  extends Pick<ProtocolDependencies, 'self' | 'applied' | 'clock'>,
    Pick<EmbedderDependencies, 'onException'> {
  readonly proposer: LeaseProposer;
}

export interface CandidateOptions {
  readonly name: string;
  readonly ttlMs: number;
  readonly callback: (term: Term) => unknown;
  readonly onEnd: () => void;
}

/** Not an actor, because a mailbox would delay the abort until after the embedder's own timers. */
export class Candidate {
  readonly #dependencies: CandidateDependencies;
  readonly #options: CandidateOptions;
  readonly #candidacy: Candidacy;
  /** An abort listener may cause another step, whose effects must come after these. */
  readonly #effects: CandidacyEffect[] = [];
  #lease: LeaseRecord | null = null;
  #wakeTimer: { readonly atUs: number; readonly timer: Timer } | null = null;
  #term: {
    readonly controller: AbortController;
    readonly clockResumeWatch: Timer | undefined;
  } | null = null;
  #runningCallbackSignal: AbortSignal | null = null;
  #isStarted = false;
  #isWithdrawn = false;
  #stopReason: DwcpError | null = null;
  #resolveStop = (): void => {};

  constructor(dependencies: CandidateDependencies, options: CandidateOptions) {
    this.#dependencies = dependencies;
    this.#options = options;
    this.#candidacy = new Candidacy({
      host: dependencies.self,
      name: options.name,
      ttlMs: options.ttlMs,
    });
  }

  get isWithdrawn(): boolean {
    return this.#isWithdrawn;
  }

  /** It reads the clock, so it is right even just after a pause. */
  get isInTerm(): boolean {
    return this.#runningCallbackSignal?.aborted === false;
  }

  get isBlockedByTermCallback(): boolean {
    return this.#candidacy.isBlockedByCallback;
  }

  start(): void {
    if (this.#isStarted) return;
    this.#isStarted = true;
    this.#step({ type: 'check' });
  }

  onLogChanged(): void {
    const lease = this.#dependencies.applied.machine.leases.get(this.#options.name);
    if (lease !== this.#lease) this.#step({ type: 'check' });
  }

  withdraw(): void {
    this.#isWithdrawn = true;
    this.#step({ type: 'withdraw' });
  }

  /** Resolves once the release is on its way, even if the callback is still running. */
  stop(reason: DwcpError): Promise<void> {
    this.#stopReason = reason;
    return new Promise((resolve) => {
      this.#resolveStop = resolve;
      this.withdraw();
    });
  }

  #step(event: CandidacyEvent): void {
    const { applied, clock } = this.#dependencies;
    this.#lease = applied.machine.leases.get(this.#options.name);
    this.#effects.push(
      ...this.#candidacy.step({ ...event, nowUs: clock.nowUs(), lease: this.#lease }),
    );
    this.#setTimer(this.#candidacy.wakeAtUs);
    for (let next = this.#effects.shift(); next; next = this.#effects.shift()) this.#perform(next);
    if (this.#candidacy.wakeAtUs === null) this.#resolveStop();
  }

  #setTimer(atUs: number | null): void {
    if (atUs === this.#wakeTimer?.atUs) return;
    this.#wakeTimer?.timer.cancel();
    const checkLease = (): void => this.#step({ type: 'check' });
    this.#wakeTimer =
      atUs === null ? null : { atUs, timer: this.#dependencies.clock.setTimer(atUs, checkLease) };
  }

  #checkLeaseIfDue(): void {
    if (this.#wakeTimer !== null && this.#dependencies.clock.nowUs() >= this.#wakeTimer.atUs) {
      this.#step({ type: 'check' });
    }
  }

  #perform(effect: CandidacyEffect): void {
    switch (effect.type) {
      case 'propose': {
        const { change } = effect;
        return this.#dependencies.proposer.submit({
          change,
          done: (isApplied, sentUs) => this.#step({ type: 'answered', change, isApplied, sentUs }),
        });
      }
      case 'begin':
        return this.#begin(effect.token);
      case 'abort': {
        const reason = this.#stopReason ?? termEndedError(this.#options.name, effect.why);
        this.#term?.clockResumeWatch?.cancel();
        return this.#term?.controller.abort(reason);
      }
      case 'end':
        return this.#options.onEnd();
    }
  }

  #begin(token: number): void {
    const { applied, clock } = this.#dependencies;
    const controller = guardedAbortController((thrown) =>
      this.#dependencies.onException(
        handlerFailedError(`an abort listener of the term of "${this.#options.name}"`, thrown),
      ),
    );
    const checkLease = (): void => this.#checkLeaseIfDue();
    this.#term = { controller, clockResumeWatch: clock.onResume?.(checkLease) };
    const cluster = applied.machine.upgrade.identity ?? '';
    const term = createTerm(
      { name: this.#options.name, token, cluster },
      controller.signal,
      checkLease,
    );
    void Promise.resolve().then(() => this.#run(term));
  }

  async #run(term: Term): Promise<void> {
    const { name, callback } = this.#options;
    const { signal } = term;
    this.#runningCallbackSignal = signal;
    let hasFailed = false;
    try {
      // A listener would never hear of an abort that came before the callback.
      if (!signal.aborted) await callback(term);
    } catch (thrown) {
      this.onLogChanged();
      hasFailed = !isCausedByTermEnd(thrown, signal);
      if (hasFailed)
        this.#dependencies.onException(handlerFailedError(`the holder of "${name}"`, thrown));
    }
    this.#step({ type: 'returned', hasFailed });
  }
}
