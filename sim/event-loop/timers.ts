/** Node's timer functions and objects, on the clock of a simulated process. */

import { AsyncResource } from 'node:async_hooks';
import type { Timer } from '../../src/ports/clock.ts';
import { abortError } from '../world/abort-error.ts';
import type { SimProcess } from './process.ts';

/** Node treats a longer delay as 1 ms. */
const DELAY_MAX_MS = 2 ** 31 - 1;
/** An immediate takes time, so that a loop which polls with it lets the world advance. */
const IMMEDIATE_US = 100;

type Callback = (...args: unknown[]) => void;

export interface Schedule {
  readonly delayUs: number;
  readonly repeats: boolean;
  /** A promise waits for it. */
  readonly isAwaited?: boolean;
}

/** A timer that would keep a real process alive. */
export interface PendingTimer extends Schedule {
  readonly process: SimProcess;
  readonly leftUs: number;
}

export const IMMEDIATE: Schedule = { delayUs: IMMEDIATE_US, repeats: false };

export function after(delayMs: unknown, repeats: boolean = false): Schedule {
  const ms = Number(delayMs);
  return { delayUs: 1_000 * (ms >= 1 && ms <= DELAY_MAX_MS ? Math.trunc(ms) : 1), repeats };
}

/** The timers of all processes in one world. */
export class SimTimers {
  /** The timers that were converted to a number, by which they can be cleared too. */
  readonly numbered: SimTimeout[] = [];
  readonly armed: Set<SimTimeout> = new Set();
  /** The periods of the intervals that have ticked, on any host. */
  readonly tickedUs: Set<number> = new Set();
  readonly #current: () => SimProcess;
  readonly #call: (callback: () => void) => void;

  /** `call` runs a callback and reports its exception. */
  constructor(current: () => SimProcess, call: (callback: () => void) => void) {
    this.#current = current;
    this.#call = call;
  }

  set(schedule: Schedule, callback: Callback, args: readonly unknown[] = []): SimTimeout {
    if (typeof callback !== 'function') throw new TypeError('The callback must be a function');
    // The callback keeps its creator's async context, and with it its process.
    const context = new AsyncResource('SimTimeout');
    const fire = (): void =>
      context.runInAsyncScope(() => this.#call(() => callback.apply(timeout, [...args])));
    const timeout: SimTimeout = new SimTimeout(this, this.#current(), schedule, fire);
    return timeout.refresh();
  }

  pending(): readonly PendingTimer[] {
    return [...this.armed].flatMap((timeout) => timeout.pending() ?? []);
  }

  clear(timer: unknown): void {
    const found = typeof timer === 'object' ? timer : this.numbered[Number(timer) - 1];
    if (found instanceof SimTimeout) found.close();
  }

  /** As `setTimeout` and `setImmediate` of `node:timers/promises`. */
  wait<T>(schedule: Schedule, value: T, { signal, ref }: WaitOptions = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted) return reject(abortError(signal));
      const abort = (): void => {
        timeout.close();
        reject(abortError(signal));
      };
      const timeout = this.set({ ...schedule, isAwaited: true }, () => {
        signal?.removeEventListener('abort', abort);
        resolve(value);
      });
      if (ref === false) timeout.unref();
      signal?.addEventListener('abort', abort, { once: true });
    });
  }

  /** As `setInterval` of `node:timers/promises`: a slow consumer gets the ticks that it missed. */
  async *ticks<T>(delayMs: unknown, value: T, options: WaitOptions = {}): AsyncGenerator<T> {
    const { clock } = this.#current();
    const periodUs = after(delayMs).delayUs;
    for (let dueUs = clock.nowUs() + periodUs; ; dueUs += periodUs) {
      const delayUs = Math.max(0, dueUs - clock.nowUs());
      yield await this.wait({ delayUs, repeats: false }, value, options);
    }
  }

  /** As `AbortSignal.timeout`. */
  timeoutSignal(delayMs: number): AbortSignal {
    const controller = new AbortController();
    const what = 'The operation was aborted due to timeout';
    const abort = (): void => controller.abort(new DOMException(what, 'TimeoutError'));
    this.set(after(delayMs), abort).unref();
    return controller.signal;
  }
}

export interface WaitOptions {
  readonly signal?: AbortSignal | undefined;
  readonly ref?: boolean | undefined;
}

/** Stands in for Node's `Timeout` and `Immediate`. */
class SimTimeout {
  readonly #timers: SimTimers;
  readonly #process: SimProcess;
  readonly #schedule: Schedule;
  readonly #fire: () => void;
  #pending: Timer | null = null;
  #dueUs = 0;
  #isClosed = false;
  #hasRef = true;
  #id: number | null = null;

  constructor(timers: SimTimers, process: SimProcess, schedule: Schedule, fire: () => void) {
    this.#timers = timers;
    this.#process = process;
    this.#schedule = schedule;
    this.#fire = fire;
  }

  refresh(): this {
    if (this.#isClosed || !this.#process.isAlive()) return this;
    const { clock } = this.#process;
    this.#pending?.cancel();
    this.#timers.armed.add(this);
    this.#dueUs = clock.nowUs() + this.#schedule.delayUs;
    this.#pending = clock.setTimer(this.#dueUs, () => {
      this.#timers.armed.delete(this);
      if (this.#schedule.repeats) {
        this.#timers.tickedUs.add(this.#schedule.delayUs);
        this.refresh();
      }
      this.#fire();
    });
    return this;
  }

  pending(): PendingTimer | null {
    const process = this.#process;
    if (!this.#hasRef || !process.isAlive()) return null;
    return { ...this.#schedule, process, leftUs: this.#dueUs - process.clock.nowUs() };
  }

  close(): this {
    this.#isClosed = true;
    this.#timers.armed.delete(this);
    this.#pending?.cancel();
    return this;
  }

  ref(): this {
    this.#hasRef = true;
    return this;
  }

  unref(): this {
    this.#hasRef = false;
    return this;
  }

  hasRef(): boolean {
    return this.#hasRef;
  }

  [Symbol.toPrimitive](): number {
    this.#id ??= this.#timers.numbered.push(this);
    return this.#id;
  }

  [Symbol.dispose](): void {
    this.close();
  }
}
