/** How a term on the real clock notices that the process was paused. */
import assert from 'node:assert/strict';
import { stat } from 'node:fs/promises';
import { test } from 'node:test';
import { createTerm } from '../../../src/actors/embedder/elections/term.ts';
import { systemClock } from '../../../src/system/clock.ts';

test("after a process pause, the clock's onResume callback runs before an overdue timer", async () => {
  const order: string[] = [];
  let wasPaused = false;
  const watch = systemClock().onResume?.(() => wasPaused && order.push('watcher'));
  // This continues where the event loop polls for I/O, as an idle process does.
  await stat('.');
  const fired = new Promise((resolve) => setTimeout(() => resolve(order.push('timer')), 1));
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20);
  wasPaused = true;
  await fired;
  watch?.cancel();
  assert.deepEqual(order.slice(0, 2), ['watcher', 'timer']);
});

test('the abort signal of an expired lease reads as aborted at once, without waiting for a timer', () => {
  const overdue = (): AbortSignal => {
    const controller = new AbortController();
    const lease = { name: 'job', token: 1, cluster: '' };
    return createTerm(lease, controller.signal, () => controller.abort(new Error('expired')))
      .signal;
  };
  assert.equal(overdue().aborted, true);
  assert.equal(overdue().reason.message, 'expired');
  assert.throws(() => overdue().throwIfAborted(), /expired/);
});
