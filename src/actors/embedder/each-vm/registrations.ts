/** The registrations of `eachVm`, which the restart of an actor neither doubles nor leaves a gap in. */
import type { Scheduler } from '../actors/scheduler.ts';
import type { StartupGate } from '../startup-gate.ts';
import type { IsSuperseded, Outage, Succession } from '../succession.ts';
import type { Registration } from './registration.ts';

export interface RegistrationsDependencies {
  readonly scheduler: Scheduler;
  readonly gate: StartupGate;
  readonly succession: Succession;
}

/** An actor whose crash has ended a `prepare`, and which is expected to register again. */
interface AwaitedRestart {
  readonly outage: Readonly<Outage>;
  readonly isBack: IsSuperseded;
  /** Ends the hold on the gate. From then on VMs are refused, for as long as the outage lasts. */
  readonly endWait: () => void;
}

/** Twice the longest pause before an actor restarts. */
const AWAIT_RESTART_US = 10_000_000;

export class Registrations implements Iterable<Registration> {
  readonly #dependencies: RegistrationsDependencies;
  readonly #onEnded: (registration: Registration) => void;
  readonly #open = new Map<Registration, { end(): void; isSuperseded: IsSuperseded }>();
  readonly #awaitedRestarts = new Set<AwaitedRestart>();
  #lastId = 0;

  constructor(
    dependencies: RegistrationsDependencies,
    onEnded: (registration: Registration) => void,
  ) {
    this.#dependencies = dependencies;
    this.#onEnded = onEnded;
  }

  [Symbol.iterator](): Iterator<Registration> {
    return this.#open.keys();
  }

  /** Names an actor whose `prepare` is missing because it has not started again, or is null. */
  whatIsMissing(): string | null {
    for (const { outage } of this.#awaitedRestarts)
      if (!outage.isOver) return `actor "${outage.actor}" has crashed: ${outage.cause}`;
    return null;
  }

  /** Returns the function that ends the registration. */
  add(registration: Registration): () => void {
    const { signal, prepare } = registration;
    const { succession } = this.#dependencies;
    const [isSuperseded, outageOf] = [succession.markUnnamed(), succession.markCrash()];
    const end = (): void => {
      if (!this.#open.delete(registration)) return;
      signal?.removeEventListener('abort', end);
      const outage = outageOf();
      if (prepare && outage && !isSuperseded()) this.#awaitRestart(outage, isSuperseded);
      this.#onEnded(registration);
    };
    for (const earlierRegistration of this.#open.values())
      if (earlierRegistration.isSuperseded()) earlierRegistration.end();
    this.#open.set(registration, { end, isSuperseded });
    signal?.addEventListener('abort', end);
    for (const awaitedRestart of this.#awaitedRestarts) {
      if (!prepare || !awaitedRestart.isBack()) continue;
      this.#awaitedRestarts.delete(awaitedRestart);
      awaitedRestart.endWait();
    }
    return end;
  }

  endAll(): void {
    for (const { end } of this.#open.values()) end();
  }

  #awaitRestart(outage: Readonly<Outage>, isBack: IsSuperseded): void {
    const { gate, scheduler } = this.#dependencies;
    const admitVms = gate.hold();
    this.#lastId += 1;
    const timer = `registration ${this.#lastId}`;
    const endWait = (): void => {
      scheduler.cancelTimer(timer);
      admitVms();
    };
    this.#awaitedRestarts.add({ outage, isBack, endWait });
    scheduler.setTimer(timer, AWAIT_RESTART_US, endWait);
  }
}
