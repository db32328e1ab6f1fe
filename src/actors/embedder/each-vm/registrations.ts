/** The registrations of `eachVm`, which the restart of an actor neither doubles nor leaves a gap in. */
import type { Scheduler } from '../actors/scheduler.ts';
import type { ActorOutage, ActorRestartTracker, SupersededCheck } from '../restart-tracker.ts';
import type { StartupGate } from '../startup-gate.ts';
import type { Registration } from './registration.ts';

export interface RegistrationsDependencies {
  readonly scheduler: Scheduler;
  readonly gate: StartupGate;
  readonly restartTracker: ActorRestartTracker;
}

/** An actor whose crash has ended a `prepare`, and which is expected to register again. */
interface AwaitedRestart {
  readonly outage: Readonly<ActorOutage>;
  readonly hasActorRestarted: SupersededCheck;
  /** Ends the hold on the gate. From then on VMs are refused, for as long as the outage lasts. */
  readonly releaseStartupGate: () => void;
}

/** Twice the longest pause before an actor restarts. */
const ACTOR_RESTART_WAIT_US = 10_000_000;

export class EachVmRegistrations implements Iterable<Registration> {
  readonly #dependencies: RegistrationsDependencies;
  readonly #onEnded: (registration: Registration) => void;
  readonly #activeRegistrations = new Map<
    Registration,
    { end(): void; isSuperseded: SupersededCheck }
  >();
  readonly #awaitedActorRestarts = new Set<AwaitedRestart>();
  #lastTimerId = 0;

  constructor(
    dependencies: RegistrationsDependencies,
    onEnded: (registration: Registration) => void,
  ) {
    this.#dependencies = dependencies;
    this.#onEnded = onEnded;
  }

  [Symbol.iterator](): Iterator<Registration> {
    return this.#activeRegistrations.keys();
  }

  /** Names an actor whose `prepare` is missing because it has not started again, or is null. */
  missingHandlerReason(): string | null {
    for (const { outage } of this.#awaitedActorRestarts)
      if (!outage.isOver) return `actor "${outage.actor}" has crashed: ${outage.cause}`;
    return null;
  }

  /** Returns the function that ends the registration. */
  add(registration: Registration): () => void {
    const { signal, prepare } = registration;
    const { restartTracker } = this.#dependencies;
    const [isSuperseded, outageOf] = [
      restartTracker.trackUnnamedRegistration(),
      restartTracker.trackCallerOutage(),
    ];
    const end = (): void => {
      if (!this.#activeRegistrations.delete(registration)) return;
      signal?.removeEventListener('abort', end);
      const outage = outageOf();
      if (prepare && outage && !isSuperseded()) this.#awaitRestart(outage, isSuperseded);
      this.#onEnded(registration);
    };
    for (const earlierRegistration of this.#activeRegistrations.values())
      if (earlierRegistration.isSuperseded()) earlierRegistration.end();
    this.#activeRegistrations.set(registration, { end, isSuperseded });
    signal?.addEventListener('abort', end);
    for (const awaitedRestart of this.#awaitedActorRestarts) {
      if (!prepare || !awaitedRestart.hasActorRestarted()) continue;
      this.#awaitedActorRestarts.delete(awaitedRestart);
      awaitedRestart.releaseStartupGate();
    }
    return end;
  }

  endAll(): void {
    for (const { end } of this.#activeRegistrations.values()) end();
  }

  #awaitRestart(outage: Readonly<ActorOutage>, hasActorRestarted: SupersededCheck): void {
    const { gate, scheduler } = this.#dependencies;
    const admitVms = gate.hold();
    this.#lastTimerId += 1;
    const timer = `registration ${this.#lastTimerId}`;
    const releaseStartupGate = (): void => {
      scheduler.cancelTimer(timer);
      admitVms();
    };
    this.#awaitedActorRestarts.add({ outage, hasActorRestarted, releaseStartupGate });
    scheduler.setTimer(timer, ACTOR_RESTART_WAIT_US, releaseStartupGate);
  }
}
