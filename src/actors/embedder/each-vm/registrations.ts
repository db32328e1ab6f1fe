/** The registrations of `eachVm`, which the restart of an actor neither doubles nor leaves a gap in. */
import type { Scheduler } from '../actors/scheduler.ts';
import type { StartupGate } from '../startup-gate.ts';
import type { IsSuperseded, Outage, Succession } from '../succession.ts';
import type { Registration } from './registration.ts';

export interface RegistrationsParts {
  readonly scheduler: Scheduler;
  readonly gate: StartupGate;
  readonly succession: Succession;
}

/** An actor whose crash has ended a `prepare`, and which is expected to register again. */
interface Absence {
  readonly outage: Readonly<Outage>;
  readonly isBack: IsSuperseded;
  /** Ends the hold on the gate. From then on VMs are refused, for as long as the outage lasts. */
  readonly endWait: () => void;
}

/** Twice the longest pause before an actor restarts. */
const AWAIT_RESTART_US = 10_000_000;

export class Registrations implements Iterable<Registration> {
  readonly #parts: RegistrationsParts;
  readonly #onEnded: (registration: Registration) => void;
  readonly #open = new Map<Registration, { end(): void; isSuperseded: IsSuperseded }>();
  readonly #absences = new Set<Absence>();
  #lastId = 0;

  constructor(parts: RegistrationsParts, onEnded: (registration: Registration) => void) {
    this.#parts = parts;
    this.#onEnded = onEnded;
  }

  [Symbol.iterator](): Iterator<Registration> {
    return this.#open.keys();
  }

  /** Names an actor whose `prepare` is missing because it has not started again, or is null. */
  whatIsMissing(): string | null {
    for (const { outage } of this.#absences)
      if (!outage.isOver) return `actor "${outage.actor}" has crashed: ${outage.cause}`;
    return null;
  }

  /** Returns the function that ends the registration. */
  add(registration: Registration): () => void {
    const { signal, prepare } = registration;
    const { succession } = this.#parts;
    const [isSuperseded, outageOf] = [succession.markUnnamed(), succession.markCrash()];
    const end = (): void => {
      if (!this.#open.delete(registration)) return;
      signal?.removeEventListener('abort', end);
      const outage = outageOf();
      if (prepare && outage && !isSuperseded()) this.#awaitRestart(outage, isSuperseded);
      this.#onEnded(registration);
    };
    for (const earlier of this.#open.values()) if (earlier.isSuperseded()) earlier.end();
    this.#open.set(registration, { end, isSuperseded });
    signal?.addEventListener('abort', end);
    for (const absence of this.#absences) {
      if (!prepare || !absence.isBack()) continue;
      this.#absences.delete(absence);
      absence.endWait();
    }
    return end;
  }

  endAll(): void {
    for (const { end } of this.#open.values()) end();
  }

  #awaitRestart(outage: Readonly<Outage>, isBack: IsSuperseded): void {
    const { gate, scheduler } = this.#parts;
    const admitVms = gate.hold();
    this.#lastId += 1;
    const timer = `registration ${this.#lastId}`;
    const endWait = (): void => {
      scheduler.cancelTimer(timer);
      admitVms();
    };
    this.#absences.add({ outage, isBack, endWait });
    scheduler.setTimer(timer, AWAIT_RESTART_US, endWait);
  }
}
