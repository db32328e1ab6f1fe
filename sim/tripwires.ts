/**
 * Tripwires make nondeterministic functions throw during a simulation and name their caller, since
 * one forgotten `Date.now()` makes a seed unrepeatable. They are installed when this module loads,
 * before user code, so that a saved `const now = Date.now` and named imports of built-in modules
 * are covered too.
 */
import childProcess from 'node:child_process';
import crypto from 'node:crypto';
import dgram from 'node:dgram';
import dns from 'node:dns';
import fs from 'node:fs';
import fsPromises from 'node:fs/promises';
import http from 'node:http';
import https from 'node:https';
import { syncBuiltinESMExports } from 'node:module';
import net from 'node:net';
import os from 'node:os';
import { performance } from 'node:perf_hooks';
import timers from 'node:timers';
import timersPromises from 'node:timers/promises';
import tls from 'node:tls';
import workerThreads from 'node:worker_threads';
import zlib from 'node:zlib';
import { AssertionError, assert } from '../src/util/assert.ts';

let stepping = 0;
let installed = false;
let interceptor: Interceptor | null = null;
/** The patched clocks and timers, by where they belong. */
const timekeepers: [owner: object, name: string, patched: unknown][] = [];

export type AnyFunction = (...args: never[]) => unknown;

/** Takes over from the tripwires in a simulation that runs asynchronous code. */
export interface Interceptor {
  /** False for code that merely runs during the simulation, and gets the real functions. */
  isSimulated(): boolean;
  /** The simulated version of a function such as `Date.now`, if there is one for these arguments. */
  substitute(what: string, args: readonly unknown[]): AnyFunction | undefined;
  /** Sees the error before it is thrown, because the caller may catch it. */
  tripped(error: TripwireError): void;
}

/** Thrown when simulated code calls a nondeterministic function. */
export class TripwireError extends AssertionError {
  /** Such as `Date.now`. */
  readonly what: string;
  /** `file:line:column` of the call. */
  readonly caller: string;

  constructor(what: string, instead: string) {
    const caller = callerHere();
    super(`${what} in a simulation, called at ${caller}: ${instead}`);
    this.what = what;
    this.caller = caller;
  }
}

/** Calls `run` with the tripwires active. They are inactive everywhere else. */
export function withTripwires<T>(run: () => T): T {
  stepping += 1;
  try {
    return run();
  } finally {
    stepping -= 1;
  }
}

export function areTripwiresActive(): boolean {
  return stepping > 0;
}

/**
 * Installs `next`, and returns a function that removes it. A test's mock timers are set aside
 * meanwhile, since simulated code would wait for them forever.
 */
export function intercept(next: Interceptor): () => void {
  assert(interceptor === null, 'one asynchronous simulation runs at a time');
  interceptor = next;
  const found = timekeepers.map(
    ([owner, name]) => [owner, name, Reflect.get(owner, name)] as const,
  );
  for (const [owner, name, patched] of timekeepers) Reflect.set(owner, name, patched);
  return () => {
    interceptor = null;
    for (const [owner, name, value] of found) Reflect.set(owner, name, value);
  };
}

/** Calls `run` with the real functions, even inside a simulation. */
export function withoutTripwires<T>(run: () => T): T {
  const live = stepping;
  stepping = 0;
  try {
    return run();
  } finally {
    stepping = live;
  }
}

/**
 * Returns the function to call in place of `what`, or undefined for the real one. Throws if the
 * call is forbidden, in which case `instead` says what to do.
 */
function check(
  what: string,
  instead: string | null,
  args: readonly unknown[] = [],
): AnyFunction | undefined {
  if (stepping === 0 || interceptor?.isSimulated() === false) return undefined;
  const substitute = interceptor?.substitute(what, args);
  if (substitute !== undefined || instead === null) return substitute;
  if (interceptor !== null && USED_BY_NODE.test(what) && isCalledByNode()) return undefined;
  const advice = interceptor === null ? instead : FOR_AGENTS;
  const error = new TripwireError(what.replace(/\.bigint$/, ''), advice);
  interceptor?.tripped(error);
  throw error;
}

/** Node uses these to load its own modules, for `require`, and to quote a failed assertion. */
const USED_BY_NODE = /^(?:node:fs\.\w+Sync$|WebAssembly\.|WeakRef$|FinalizationRegistry$)/;

/** An agent has no ports, so the advice below is of no use to its author. */
const FOR_AGENTS =
  'no seed could repeat it. Do this, and every import(), before the run, or give the agent a fake';
const TIME = 'time comes from the Clock port';
const CHANCE = 'chance comes from a labelled random stream';
const DISK = 'files are behind the Disk and Storage ports';
const NETWORK = 'the network is behind a port';
const UNORDERED = 'its answers come in no fixed order';
const PROCESS = 'a simulated host has no process of its own';

/** Functions that are deterministic, or that the module loader may need. */
const HARMLESS: ReadonlySet<string> = new Set(['isIP', 'isIPv4', 'isIPv6', 'Stats', 'Dirent']);
const CHANCY = [
  ...['randomBytes', 'randomFill', 'randomFillSync', 'randomInt', 'randomUUID'],
  ...['getRandomValues', 'generateKeyPair', 'generateKeyPairSync', 'generateKeySync', 'pbkdf2'],
  ...[
    'scrypt',
    'hkdf',
    'argon2',
    'generateKey',
    'generatePrime',
    'generatePrimeSync',
    'checkPrime',
  ],
];
/** These use the thread pool only when they are given a callback. */
const MAYBE_THREADED = ['sign', 'verify', 'diffieHellman', 'encapsulate', 'decapsulate'];

/** Importing `dwcp/sim` calls this. Further calls do nothing. */
export function installTripwires(): void {
  if (installed) return;
  installed = true;
  patchDate();
  patch(Math, 'Math', ['random'], CHANCE);
  const clock = Object.getPrototypeOf(performance) as object;
  patch(clock, 'performance', ['now', 'mark', 'measure'], TIME);
  patch(process.hrtime, 'process.hrtime', ['bigint'], TIME);
  patch(process, 'process', ['hrtime', 'uptime', 'nextTick', 'cpuUsage', 'memoryUsage'], TIME);
  const clocks = ['setTimeout', 'setInterval', 'setImmediate'];
  patch(globalThis, 'globalThis', [...clocks, 'queueMicrotask'], TIME);
  patch(timers, 'node:timers', clocks, TIME);
  patch(timersPromises, 'node:timers/promises', clocks, TIME);
  const cancellers = ['clearTimeout', 'clearInterval', 'clearImmediate'];
  patch(globalThis, 'globalThis', cancellers, null);
  patch(timers, 'node:timers', cancellers, null);
  patch(AbortSignal, 'AbortSignal', ['timeout'], TIME);
  const scheduler = Object.getPrototypeOf(timersPromises.scheduler) as object;
  patch(scheduler, 'scheduler', ['wait', 'yield'], TIME);
  patch(zlib, 'node:zlib', functionsOf(zlib).filter(isThreaded), UNORDERED);
  patch(crypto, 'node:crypto', CHANCY, CHANCE);
  patch(
    crypto,
    'node:crypto',
    MAYBE_THREADED,
    UNORDERED,
    (args) => typeof args.at(-1) === 'function',
  );
  patch(Atomics, 'Atomics', ['waitAsync'], UNORDERED);
  // The object is missing under `node --jitless`.
  patch(
    Reflect.get(globalThis, 'WebAssembly') ?? {},
    'WebAssembly',
    ['compile', 'instantiate'],
    UNORDERED,
  );
  const webCrypto = Object.getPrototypeOf(crypto.webcrypto) as object;
  patch(webCrypto, 'crypto', ['getRandomValues', 'randomUUID'], CHANCE);
  const subtle = Object.getPrototypeOf(crypto.webcrypto.subtle) as object;
  patch(subtle, 'crypto.subtle', functionsOf(subtle), UNORDERED);
  patch(fs, 'node:fs', functionsOf(fs), DISK);
  patch(fsPromises, 'node:fs/promises', functionsOf(fsPromises), DISK);
  for (const [name, module] of Object.entries({ net, tls, dgram, dns, http, https })) {
    patch(module, `node:${name}`, functionsOf(module), NETWORK);
  }
  patch(globalThis, 'globalThis', ['fetch', 'WebSocket', 'BroadcastChannel'], NETWORK);
  patch(childProcess, 'node:child_process', functionsOf(childProcess), PROCESS);
  patch(process, 'process', ['exit', 'kill'], PROCESS);
  patch(workerThreads, 'node:worker_threads', ['Worker'], PROCESS);
  patch(os, 'node:os', ['hostname', 'loadavg', 'freemem', 'uptime', 'networkInterfaces'], PROCESS);
  const collected = 'when the collector runs is not repeatable';
  patch(globalThis, 'globalThis', ['WeakRef', 'FinalizationRegistry'], collected);
  syncBuiltinESMExports();
}

function functionsOf(module: object): string[] {
  return Object.getOwnPropertyNames(module).filter((name) => {
    const descriptor = Object.getOwnPropertyDescriptor(module, name);
    return typeof descriptor?.value === 'function' && name !== 'constructor' && !HARMLESS.has(name);
  });
}

/** Whether a function of `node:zlib` works on the thread pool. */
function isThreaded(name: string): boolean {
  return /^(?!crc32)[a-z]/.test(name) && !name.endsWith('Sync');
}

/**
 * A proxy keeps the function's properties: `hrtime.bigint`, `util.promisify.custom`, statics,
 * `instanceof`. With `instead` null the function stays legal, and can only be substituted.
 */
function patch(
  owner: object,
  ownerName: string,
  names: readonly string[],
  instead: string | null,
  applies: (args: readonly unknown[]) => boolean = () => true,
): void {
  const record = owner as Record<string, unknown>;
  for (const name of names) {
    const original = record[name];
    if (typeof original !== 'function') continue;
    const label = ownerName === 'globalThis' ? name : `${ownerName}.${name}`;
    const replaced = new Proxy(original, {
      apply: (target, self, args) => {
        const substitute = applies(args) ? check(label, instead, args) : undefined;
        return Reflect.apply(substitute ?? target, self, args);
      },
      construct: (target, args, newTarget) => {
        check(label, instead);
        return Reflect.construct(target, args, newTarget) as object;
      },
    });
    const descriptor = Object.getOwnPropertyDescriptor(owner, name);
    if (descriptor?.writable === true || descriptor?.configurable === true) {
      Object.defineProperty(owner, name, { ...WRITABLE, value: replaced });
      if (instead === TIME || instead === null) timekeepers.push([owner, name, replaced]);
    }
  }
}

const WRITABLE = { configurable: true, enumerable: true, writable: true };

/** `new Date(ms)` is arithmetic and stays legal; reading the current time does not. */
function patchDate(): void {
  const original = Date;
  const realNow = original.now;
  const now = (what: string): number => (check(what, TIME) ?? realNow)() as number;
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

/** Enough to see past the simulator's frames and Node's own. */
const FRAMES_MAX = 30;

/** The stack frames outside this file, innermost first. */
function frames(): string[] {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = FRAMES_MAX;
  // Formatting a stack with source maps reads files.
  const stack = withoutTripwires(() => new Error().stack ?? '');
  Error.stackTraceLimit = stackTraceLimit;
  const isOurs = (line: string): boolean => /[\\/]tripwires\.[jt]s\b|at Proxy\./.test(line);
  return stack
    .split('\n')
    .slice(1)
    .filter((line) => !isOurs(line));
}

const NODE_FRAME = /[( ]node:/;

function isCalledByNode(): boolean {
  return NODE_FRAME.test(frames()[0] ?? '');
}

/** `file:line:column` of the innermost frame that is neither Node's own nor matches `skipped`. */
export function callerHere(skipped?: RegExp): string {
  const places = frames()
    .filter((line) => !NODE_FRAME.test(line) && skipped?.test(line) !== true)
    .flatMap((line) => /\(?((?:file:\/\/)?[^\s(]+:\d+:\d+)\)?$/.exec(line)?.[1] ?? []);
  return places[0] ?? 'an unknown place';
}

installTripwires();
