/** The one way for a test to wait, in real time, for something that happens asynchronously. */
import { setTimeout as delay } from 'node:timers/promises';
import { inspect, isDeepStrictEqual } from 'node:util';

const WITHIN_MS = 120_000;
const EVERY_MS_MAX = 25;
/** A frozen agent never answers, and must not keep a failure from being reported. */
const OBSERVATION_WITHIN_MS = 5_000;

export interface UntilOptions {
  readonly withinMs?: number;
  /** By default the pause between two looks grows from 1 ms to 25 ms as the wait goes on. */
  readonly everyMs?: number;
  /** Returns the state that the condition depends on, for the failure message. */
  readonly seen?: () => unknown;
  /** Whether an error from `poll` only means "not yet". By default every error ends the wait. */
  readonly retriesOn?: (error: unknown) => boolean;
}

export class WaitTimeout extends Error {}

type Truthy<T> = Exclude<T, false | null | undefined>;

const observers = new Set<() => unknown>();

/**
 * Calls `poll` until it returns a truthy value, and resolves with that value. On a time-out, the
 * error shows the last result of `poll`, what `seen` returns, and the state of running clusters.
 */
export async function until<T>(
  poll: () => T | Promise<T>,
  what: string = String(poll),
  { withinMs = WITHIN_MS, everyMs, seen, retriesOn }: UntilOptions = {},
): Promise<Truthy<T>> {
  const startMs = performance.now();
  for (;;) {
    let last: unknown;
    try {
      last = await poll();
      if (last) return last as Truthy<T>;
    } catch (error) {
      if (!retriesOn?.(error)) throw error;
      last = error;
    }
    const waitedMs = performance.now() - startMs;
    if (waitedMs > withinMs) {
      const states = await Promise.all([...(seen ? [seen] : []), ...observers].map(observe));
      const lines = [last, ...states].map((state) => inspect(state, { depth: 6 }));
      throw new WaitTimeout(
        `waited ${withinMs} ms in vain for: ${what}\nlast observation: ${lines.join('\n')}`,
      );
    }
    await delay(everyMs ?? Math.min(waitedMs / 4, EVERY_MS_MAX));
  }
}

/** Waits until `poll` returns a value that deeply equals `expected`. */
export async function untilEqual<T>(
  poll: () => T | Promise<T>,
  expected: T,
  what: string,
): Promise<void> {
  let actual: T | undefined;
  const isEqual = async (): Promise<boolean> => {
    actual = await poll();
    return isDeepStrictEqual(actual, expected);
  };
  await until(isEqual, what, { seen: () => ({ actual, expected }) });
}

/** For `retriesOn`, where the agent that is asked may be restarting. */
export function anyError(): boolean {
  return true;
}

/**
 * Adds the result of `observer` to every timeout error of `until`. Returns a function that removes
 * the observer.
 */
export function showOnTimeout(observer: () => unknown): () => void {
  observers.add(observer);
  return () => observers.delete(observer);
}

/** Resolves with the observer's result or error, or with a note that it gave none in time. */
async function observe(observer: () => unknown): Promise<unknown> {
  const timer = new AbortController();
  try {
    const { signal } = timer;
    return await Promise.race([observer(), delay(OBSERVATION_WITHIN_MS, 'no answer', { signal })]);
  } catch (error) {
    return String(error);
  } finally {
    timer.abort();
  }
}
