/** Guards the clocks, the timers and the other global functions. */
import { webcrypto } from 'node:crypto';
import { performance } from 'node:perf_hooks';
import timers from 'node:timers';
import timersPromises from 'node:timers/promises';
import {
  check,
  NETWORK_ADVICE,
  ORDERING_ADVICE,
  RANDOMNESS_ADVICE,
  TIME_ADVICE,
  timekeepers,
} from './check.ts';
import { functionsOf, guard } from './guard.ts';

export function guardGlobals(): void {
  guardTime();
  guard(Math, 'Math', ['random'], RANDOMNESS_ADVICE);
  guard(Object.getPrototypeOf(webcrypto), 'crypto', ['randomUUID'], RANDOMNESS_ADVICE);
  const subtle = Object.getPrototypeOf(webcrypto.subtle) as object;
  guard(subtle, 'crypto.subtle', functionsOf(subtle), ORDERING_ADVICE);
  guard(Atomics, 'Atomics', ['waitAsync'], ORDERING_ADVICE);
  guard(globalThis, 'globalThis', ['BroadcastChannel'], NETWORK_ADVICE);
  const collected = 'when the collector runs is not repeatable';
  guard(globalThis, 'globalThis', ['WeakRef', 'FinalizationRegistry'], collected);
}

function guardTime(): void {
  guardDate();
  guard(Object.getPrototypeOf(performance), 'performance', ['now', 'mark', 'measure'], TIME_ADVICE);
  guard(
    process,
    'process',
    ['hrtime', 'uptime', 'nextTick', 'cpuUsage', 'memoryUsage'],
    TIME_ADVICE,
  );
  const setters = ['setTimeout', 'setInterval', 'setImmediate'];
  guard(globalThis, 'globalThis', [...setters, 'queueMicrotask'], TIME_ADVICE);
  guard(timers, 'node:timers', setters, TIME_ADVICE);
  guard(timersPromises, 'node:timers/promises', setters, TIME_ADVICE);
  const cancellers = ['clearTimeout', 'clearInterval', 'clearImmediate'];
  guard(globalThis, 'globalThis', cancellers, null);
  guard(timers, 'node:timers', cancellers, null);
  guard(AbortSignal, 'AbortSignal', ['timeout'], TIME_ADVICE);
  guard(
    Object.getPrototypeOf(timersPromises.scheduler),
    'scheduler',
    ['wait', 'yield'],
    TIME_ADVICE,
  );
}

/** `new Date(ms)` is arithmetic and stays legal; reading the current time does not. */
function guardDate(): void {
  const original = Date;
  const realNow = original.now;
  const now = (what: string): number => (check(what, TIME_ADVICE) ?? realNow)() as number;
  original.now = () => now('Date.now');
  const proxy = new Proxy(original, {
    apply: (target) => new target(now('Date()')).toString(),
    construct: (target, args, newTarget) =>
      Reflect.construct(
        target,
        args.length === 0 ? [now('new Date()')] : args,
        newTarget,
      ) as object,
  });
  original.prototype.constructor = proxy;
  globalThis.Date = proxy;
  timekeepers.push([globalThis, 'Date', proxy], [original, 'now', original.now]);
}
