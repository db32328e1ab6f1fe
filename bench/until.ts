/** How a benchmark waits for something that happens asynchronously. */
import { setTimeout as delay } from 'node:timers/promises';
import { DwcpError } from '../src/util/errors.ts';

export interface Polling {
  readonly withinMs?: number;
  readonly everyMs?: number;
}

/** For looks that are costly enough to disturb the measurement. */
export const SELDOM: Polling = { everyMs: 200 };

/** Resolves with the first truthy result of `poll`, or rejects with `ERR_DWCP_TIMEOUT`. */
export async function until<T>(
  poll: () => T | Promise<T>,
  what: string,
  { withinMs = 120_000, everyMs = 20 }: Polling = {},
): Promise<Exclude<T, false | null | undefined>> {
  const endMs = performance.now() + withinMs;
  for (;;) {
    const result = await poll();
    if (result) return result as Exclude<T, false | null | undefined>;
    if (performance.now() > endMs) {
      throw new DwcpError('ERR_DWCP_TIMEOUT', `waited ${withinMs} ms in vain for: ${what}`);
    }
    await delay(everyMs);
  }
}

/** CLOCK_MONOTONIC, which all processes of a machine share. */
export function monotonicMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}
