import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runDemo } from './run-demo.ts';

test('the demo migrates a real Linux VM whose counter neither skips nor repeats a number', {
  timeout: 400_000,
}, async () => {
  const { document } = await runDemo('--guest', 'qemu', '--accel', 'tcg', '--size', '128MiB');
  assert.equal(document.verified, true);
  assert.equal(document.workload.invariantHeld, true);
  assert.deepEqual(document.owner, { before: 'a', after: 'b', epoch: 2 });
  assert.ok(document.workload.operationsAfter > document.workload.operationsBefore);
  assert.equal(document.accel, 'tcg');
  assert.deepEqual([document.memory, document.memoryReason], ['direct', null]);
  const pages = document.memoryBytes / 4096;
  assert.ok(document.pages.raw > 0.75 * pages, 'three quarters of its memory are not zero');
});
