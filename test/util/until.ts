/** Waiting in real time, for tests of actors that run on the system's clock. */
import assert from 'node:assert/strict';
import { setTimeout as delay } from 'node:timers/promises';

const WITHIN_MS = 30_000;

export async function until(holds: () => boolean, what: string = String(holds)): Promise<void> {
  const endMs = performance.now() + WITHIN_MS;
  while (!holds()) {
    assert.ok(performance.now() < endMs, `never happened: ${what}`);
    await delay(1);
  }
}
