/** The simulated versions of Node's clocks, timers, random numbers and threads, by their tripwires' names. */
import type { Substitutes } from '../tripwires/check.ts';
import { type ZlibHandle, zlibCallbacks } from '../tripwires/threads.ts';
import { withoutTripwires } from '../tripwires.ts';
import type { SimProcess } from './process.ts';
import { after, IMMEDIATE, type SimTimers, type WaitOptions } from './timers.ts';

const RANDOM_STEPS = 2 ** 52;

export function clockSubstitutes(current: () => SimProcess): Substitutes {
  const wallMs = (): number => current().clock.wallMs();
  const nowUs = (): number => current().clock.nowUs();
  return {
    'Date.now': wallMs,
    'Date()': wallMs,
    'new Date()': wallMs,
    'performance.now': () => nowUs() / 1_000,
    'process.uptime': () => nowUs() / 1_000_000,
    'process.hrtime.bigint': () => BigInt(nowUs()) * 1_000n,
    'process.hrtime': ([seconds, nanoseconds]: readonly [number, number] = [0, 0]) => {
      const elapsedNs = (nowUs() - seconds * 1e6) * 1_000 - nanoseconds;
      return [Math.floor(elapsedNs / 1e9), elapsedNs % 1e9];
    },
  };
}

export function randomSubstitutes(current: () => SimProcess): Substitutes {
  const digit = (from: string): string => from.charAt(current().random.below(from.length));
  const uuid = (): string =>
    'xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx'.replace(/[xy]/g, (place) =>
      digit(place === 'x' ? '0123456789abcdef' : '89ab'),
    );
  return {
    'Math.random': () => randomFraction(current()),
    'node:crypto.randomUUID': uuid,
    'crypto.randomUUID': uuid,
    'node:crypto.randomUUIDv7': () => {
      const time = current().clock.wallMs().toString(16).padStart(12, '0');
      return `${time.slice(0, 8)}-${time.slice(8)}-7${uuid().slice(15)}`;
    },
  };
}

export function randomFraction({ random }: SimProcess): number {
  return random.below(RANDOM_STEPS) / RANDOM_STEPS;
}

export function timerSubstitutes(timers: SimTimers): Substitutes {
  const clear = (timer: unknown): void => timers.clear(timer);
  const globals: Substitutes = {
    setTimeout: (callback: () => void, ms: unknown, ...args: unknown[]) =>
      timers.set(after(ms), callback, args),
    setInterval: (callback: () => void, ms: unknown, ...args: unknown[]) =>
      timers.set(after(ms, true), callback, args),
    setImmediate: (callback: () => void, ...args: unknown[]) =>
      timers.set(IMMEDIATE, callback, args),
    clearTimeout: clear,
    clearInterval: clear,
    clearImmediate: clear,
  };
  const ofModule = Object.entries(globals).map(([name, each]) => [`node:timers.${name}`, each]);
  return {
    ...globals,
    ...Object.fromEntries(ofModule),
    'node:timers/promises.setTimeout': (ms: unknown, value: unknown, options?: WaitOptions) =>
      timers.wait(after(ms), value, options),
    'node:timers/promises.setImmediate': (value: unknown, options?: WaitOptions) =>
      timers.wait(IMMEDIATE, value, options),
    'node:timers/promises.setInterval': (ms: unknown, value: unknown, options?: WaitOptions) =>
      timers.ticks(ms, value, options),
    'scheduler.wait': (ms: unknown, options?: WaitOptions) =>
      timers.wait(after(ms), undefined, options),
    'scheduler.yield': () => timers.wait(IMMEDIATE, undefined),
    'AbortSignal.timeout': (ms: number) => timers.timeoutSignal(ms),
  };
}

/** Compresses at once, and reports a moment later, as the thread pool would. */
export function zlibSubstitutes(timers: SimTimers): Substitutes {
  return {
    'node:zlib.write'(this: ZlibHandle, ...args: unknown[]) {
      this.writeSync(...args);
      timers.set(IMMEDIATE, () => zlibCallbacks.get(this)?.call(this));
    },
  };
}

/** Nothing is ever collected in a simulation, because no seed could repeat when. */
export function collectorSubstitutes(): Substitutes {
  const targets = new WeakMap<object, object>();
  return {
    WeakRef: (target: object) => {
      const reference = withoutTripwires(() => new WeakRef(target));
      targets.set(reference, target);
      return reference;
    },
    FinalizationRegistry: () => withoutTripwires(() => new FinalizationRegistry(() => {})),
  };
}
