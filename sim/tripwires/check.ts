/** Decides whether a guarded call gets the real function, a simulated one, or an error. */
import { AssertionError, assert } from '../../src/util/assert.ts';
import { currentCallSite, isCalledByLoader, isFormattingStack } from './callers.ts';

export type AnyFunction = (...args: never[]) => unknown;
/** Simulated functions, by the names of their tripwires. */
export type Substitutes = Readonly<Record<string, AnyFunction>>;

/** What a scenario should do instead, by the kind of function. */
export const TIME_ADVICE = 'time comes from the Clock port';
export const RANDOMNESS_ADVICE = 'chance comes from a labelled random stream';
export const ORDERING_ADVICE = 'its answers come in no fixed order';
export const DISK_ADVICE = 'files are behind the Disk and Storage ports';
export const NETWORK_ADVICE = 'the network is behind a port';
export const PROCESS_ADVICE = 'a simulated host has no process of its own';
/** An agent has no ports, so the advice above is of no use to its author. */
const AGENT_ADVICE =
  'no seed could repeat it. Do this, and every import(), before the run, or give the agent a fake from setUp';
const LEFTOVER_ADVICE = 'the run has ended, and its code must not go on to use the real machine';
const WOKEN_ADVICE =
  'the run woke this code, which began before it. Create it in the agent, or give the agent a fake from setUp';

const MACHINE_ACCESS_ADVICE: ReadonlySet<string> = new Set([
  DISK_ADVICE,
  NETWORK_ADVICE,
  PROCESS_ADVICE,
]);
const READS_FILE = /^node:fs\b.*\.(?:open|read|close|[fl]?stat|realpath|exists|access|internal)/;
const WRITES_TO_DESCRIPTOR = /^node:fs(?:\.| binding\.)write/;

/** Takes over from the tripwires in a simulation that runs asynchronous code. */
export interface Interceptor {
  /** False for code from before the run that the run has woken. It keeps the real clocks. */
  isSimulated(): boolean;
  /** The simulated version of a function such as `Date.now`, if there is one for these arguments. */
  substitute(what: string, args: readonly unknown[]): AnyFunction | undefined;
  /** Sees the error before it is thrown, because the caller may catch it. */
  tripped(error: TripwireError): void;
}

/** Thrown when simulated code calls a function that is nondeterministic or uses the real machine. */
export class TripwireError extends AssertionError {
  /** Such as `Date.now`. */
  readonly what: string;
  /** `file:line:column` of the call. */
  readonly caller: string;

  constructor(what: string, instead: string) {
    const caller = currentCallSite();
    super(`${what} in a simulation, called at ${caller}: ${instead}`);
    this.what = what;
    this.caller = caller;
  }
}

let stepping = 0;
let interceptor: Interceptor | null = null;
let isLeftover: (() => boolean) | null = null;
/** The guarded clocks and timers, by where they belong. */
export const timekeepers: [owner: object, name: string, guarded: unknown][] = [];

/** Calls `run` with the tripwires active. They are inactive everywhere else. */
export function withTripwires<T>(run: () => T): T {
  // Node opens these at their first use, which would trip.
  void [process.stdout, process.stderr];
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

/** False while every call is certain to get the real function. */
export function mayTrip(): boolean {
  return stepping > 0 || (interceptor === null && isLeftover?.() === true);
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
 * Installs `next`, and returns a function that removes it. A test's mock timers are set aside
 * meanwhile, since simulated code would wait for them forever.
 */
export function intercept(next: Interceptor): () => void {
  assert(interceptor === null, 'one asynchronous simulation runs at a time');
  interceptor = next;
  const found = timekeepers.map(
    ([owner, name]) => [owner, name, Reflect.get(owner, name)] as const,
  );
  for (const [owner, name, guarded] of timekeepers) Reflect.set(owner, name, guarded);
  return () => {
    interceptor = null;
    for (const [owner, name, value] of found) Reflect.set(owner, name, value);
  };
}

/**
 * Simulated code may be woken after its run, as by the test's teardown. From now on, the real machine
 * is refused between runs too whenever `test` returns true.
 */
export function refuseLeftovers(test: () => boolean): void {
  isLeftover = test;
}

/**
 * Returns the function to call in place of `what`, or undefined for the real one. Throws if the
 * call is forbidden, in which case `instead` says what to do. With `instead` null it never is.
 */
export function check(
  what: string,
  instead: string | null,
  args: readonly unknown[] = [],
): AnyFunction | undefined {
  if (!mayTrip()) return undefined;
  if (stepping === 0 || interceptor?.isSimulated() === false) {
    if (!usesMachine(what, instead, args)) return undefined;
    return refuse(what, stepping === 0 ? LEFTOVER_ADVICE : WOKEN_ADVICE);
  }
  if (isFormattingStack()) return undefined;
  // Modules are on the real disk. The loader's promises could not settle during a run.
  const isLoading = instead === DISK_ADVICE && READS_FILE.test(what) && isCalledByLoader();
  if (isLoading && !what.startsWith('node:fs/promises.')) return undefined;
  const substitute = isLoading ? undefined : interceptor?.substitute(what, args);
  if (substitute !== undefined || instead === null) return substitute;
  if (isOutput(what, args)) return undefined;
  return refuse(what, interceptor === null ? instead : AGENT_ADVICE);
}

/** Fails the run because of the call `what`, even if the caller catches the error. */
export function refuse(what: string, advice: string): never {
  const error = new TripwireError(what.replace(/\.bigint$/, ''), advice);
  interceptor?.tripped(error);
  throw error;
}

/** Printing and loading modules do not count. */
function usesMachine(what: string, instead: string | null, args: readonly unknown[]): boolean {
  if (instead === null || !MACHINE_ACCESS_ADVICE.has(instead)) return false;
  if (isFormattingStack() || isOutput(what, args)) return false;
  return !(READS_FILE.test(what) && isCalledByLoader() && !what.startsWith('node:fs/promises.'));
}

function isOutput(what: string, [fd]: readonly unknown[]): boolean {
  return (fd === 1 || fd === 2) && WRITES_TO_DESCRIPTOR.test(what);
}
