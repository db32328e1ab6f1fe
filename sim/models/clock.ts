import type { Clock, Timer } from '../../src/ports/clock.ts';
import type { SimEvent } from '../world/event-queue.ts';
import type { ModelledHost } from './machine.ts';

/** The start of simulated calendars, so that a wall-clock time is never mistaken for monotonic time. */
export const WALL_EPOCH_MS = 1_700_000_000_000;
const PPM = 1_000_000;

/**
 * One host's clocks. The monotonic clock drifts but never jumps. The wall clock has the same drift
 * and may jump. Timers use the monotonic clock, like the kernel's, and never fire early.
 */
export class HostClock implements Clock {
  readonly #host: ModelledHost;
  readonly #bootUs: number;
  #worldBaseUs: number;
  #localBaseUs = 0;
  #driftPpm: number;
  #wallOffsetUs: number;
  #armed = 0;
  readonly #resumeWatches = new Set<{ readonly callback: () => void }>();

  constructor(host: ModelledHost, driftPpm: number = 0, wallOffsetUs: number = 0) {
    this.#host = host;
    this.#bootUs = host.world.nowUs;
    this.#worldBaseUs = this.#bootUs;
    this.#driftPpm = driftPpm;
    this.#wallOffsetUs = wallOffsetUs;
  }

  /** A reboot resets the monotonic clock. The wall clock is battery-backed and keeps its error. */
  restarted(host: ModelledHost): HostClock {
    return new HostClock(host, this.#driftPpm, this.#wallOffsetUs + this.nowUs() - this.#aliveUs());
  }

  nowUs(): number {
    const elapsedUs = this.#host.world.nowUs - this.#worldBaseUs;
    if (this.#driftPpm === 0) return this.#localBaseUs + elapsedUs;
    return this.#localBaseUs + Math.floor((elapsedUs * (PPM + this.#driftPpm)) / PPM);
  }

  wallMs(): number {
    const us = this.#bootUs + this.nowUs() + this.#wallOffsetUs;
    return WALL_EPOCH_MS + Math.floor(us / 1_000);
  }

  setTimer(atUs: number, fire: () => void): Timer {
    this.#armed += 1;
    const timer = new HostTimer(this, atUs, fire);
    this.#arm(timer);
    return timer;
  }

  onResume(callback: () => void): Timer {
    const watch = { callback };
    this.#resumeWatches.add(watch);
    return { cancel: () => void this.#resumeWatches.delete(watch) };
  }

  /** Call it before the events that a pause has held are scheduled again. */
  resumed(): void {
    for (const { callback } of this.#resumeWatches) this.#host.after(0, 'resumed', callback);
  }

  #arm(timer: HostTimer): void {
    const waitUs = Math.max(0, timer.atUs - this.nowUs());
    const worldUs = Math.ceil((waitUs * PPM) / (PPM + this.#driftPpm));
    timer.event = this.#host.after(worldUs, 'timer', this.#fired, null, timer);
  }

  readonly #fired = ({ context }: SimEvent): void => {
    const timer = context as HostTimer;
    if (timer.over) return;
    // The clock may have been slowed down meanwhile.
    if (this.nowUs() < timer.atUs) return this.#arm(timer);
    this.ended(timer);
    timer.fire();
  };

  /** Called when a timer of this clock fires or is cancelled. */
  ended(timer: HostTimer): void {
    if (!timer.over) this.#armed -= 1;
    timer.over = true;
  }

  /** Timers that have yet to fire. */
  get armed(): number {
    return this.#armed;
  }

  /** Changes the drift from now on. The current reading stays the same. */
  setDrift(driftPpm: number): void {
    this.#localBaseUs = this.nowUs();
    this.#worldBaseUs = this.#host.world.nowUs;
    this.#driftPpm = driftPpm;
  }

  jumpWall(byUs: number): void {
    this.#wallOffsetUs += byUs;
  }

  #aliveUs(): number {
    return this.#host.world.nowUs - this.#bootUs;
  }
}

class HostTimer implements Timer {
  readonly atUs: number;
  readonly fire: () => void;
  event: SimEvent | null = null;
  over = false;
  readonly #clock: HostClock;

  constructor(clock: HostClock, atUs: number, fire: () => void) {
    this.#clock = clock;
    this.atUs = atUs;
    this.fire = fire;
  }

  cancel(): void {
    this.#clock.ended(this);
    if (this.event !== null) this.event.cancelled = true;
  }
}
