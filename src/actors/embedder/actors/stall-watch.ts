/** Reports an actor whose promise keeps its messages waiting, as in a deadlock. */
import { DwcpError } from '../../../util/errors.ts';
import type { Scheduler } from './scheduler.ts';

const STALL_THRESHOLD_US = 30_000_000;

export interface StallWatchDependencies {
  readonly actor: string;
  readonly host: string;
  readonly scheduler: Scheduler;
  readonly report: (error: DwcpError) => void;
}

export class StallWatch {
  readonly #dependencies: StallWatchDependencies;
  /** Since when a message has waited for the current promise, or null. */
  #blockedSinceUs: number | null = null;
  #isTimerArmed = false;

  constructor(dependencies: StallWatchDependencies) {
    this.#dependencies = dependencies;
  }

  /** A message waits for the actor's promise. Each promise is reported at most once. */
  onBlocked(): void {
    if (this.#blockedSinceUs !== null) return;
    this.#blockedSinceUs = this.#dependencies.scheduler.nowUs();
    if (!this.#isTimerArmed) this.#armTimer(STALL_THRESHOLD_US);
  }

  /** The timer stays, so that a busy actor does not pay for one with each message. */
  onActorUnblocked(): void {
    this.#blockedSinceUs = null;
  }

  #armTimer(delayUs: number): void {
    this.#isTimerArmed = true;
    this.#dependencies.scheduler.setTimer(`stall ${this.#dependencies.actor}`, delayUs, () =>
      this.#check(),
    );
  }

  #check(): void {
    const { actor, host, scheduler, report } = this.#dependencies;
    this.#isTimerArmed = false;
    if (this.#blockedSinceUs === null) return;
    const untilStallUs = this.#blockedSinceUs + STALL_THRESHOLD_US - scheduler.nowUs();
    if (untilStallUs > 0) return this.#armTimer(untilStallUs);
    const what = `actor "${actor}" on ${host} has kept its messages waiting for ${STALL_THRESHOLD_US / 1e6} s, because its promise has not settled`;
    const hint =
      'Check what it awaits. It must not await an ask to itself, or to an actor that asks it.';
    report(new DwcpError('ERR_DWCP_TIMEOUT', what, { hint }));
  }
}
