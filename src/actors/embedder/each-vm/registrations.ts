/** The registrations of `eachVm`, which the restart of an actor neither doubles nor leaves a gap in. */
import type { Scheduler } from '../actors/scheduler.ts';
import type { StartupGate } from '../startup-gate.ts';
import type { IsSuperseded, Succession } from '../succession.ts';
import type { Registration } from './registration.ts';

export interface RegistrationsParts {
  readonly scheduler: Scheduler;
  readonly gate: StartupGate;
  readonly succession: Succession;
}

/** Twice the longest pause before an actor restarts. */
const AWAIT_RESTART_US = 10_000_000;

export class Registrations implements Iterable<Registration> {
  readonly #parts: RegistrationsParts;
  readonly #onEnded: (registration: Registration) => void;
  readonly #open = new Map<Registration, { end(): void; isSuperseded: IsSuperseded }>();
  /** The holds on the gate for actors that have crashed, and are expected to register again. */
  readonly #awaited = new Map<() => void, IsSuperseded>();
  #lastId = 0;

  constructor(parts: RegistrationsParts, onEnded: (registration: Registration) => void) {
    this.#parts = parts;
    this.#onEnded = onEnded;
  }

  [Symbol.iterator](): Iterator<Registration> {
    return this.#open.keys();
  }

  /** Returns the function that ends the registration. */
  add(registration: Registration): () => void {
    const { signal, prepare } = registration;
    const { succession } = this.#parts;
    const [isSuperseded, hasCrashed] = [succession.markUnnamed(), succession.markEnd()];
    const end = (): void => {
      if (!this.#open.delete(registration)) return;
      signal?.removeEventListener('abort', end);
      if (prepare && hasCrashed() && !isSuperseded()) this.#awaitRestart(isSuperseded);
      this.#onEnded(registration);
    };
    for (const earlier of this.#open.values()) if (earlier.isSuperseded()) earlier.end();
    this.#open.set(registration, { end, isSuperseded });
    signal?.addEventListener('abort', end);
    for (const [release, isBack] of this.#awaited) if (isBack()) release();
    return end;
  }

  endAll(): void {
    for (const { end } of this.#open.values()) end();
  }

  #awaitRestart(isSuperseded: IsSuperseded): void {
    const { gate, scheduler } = this.#parts;
    const admitVms = gate.hold();
    this.#lastId += 1;
    const timer = `registration ${this.#lastId}`;
    const release = (): void => {
      this.#awaited.delete(release);
      scheduler.cancelTimer(timer);
      admitVms();
    };
    this.#awaited.set(release, isSuperseded);
    scheduler.setTimer(timer, AWAIT_RESTART_US, release);
  }
}
