/** The demo as a new user runs it: three agent processes migrate a running guest. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runDemo } from './run-demo.ts';

test('the demo migrates a running VM and verifies its memory', { timeout: 120_000 }, async () => {
  const { document, stderr } = await runDemo('--size', '64MiB', '--dirty-rate', '40MiB/s');
  assert.doesNotMatch(stderr, /[{}]/, 'people read sentences there');
  assert.equal(document.verified, true);
  assert.equal(document.workload.invariantHeld, true);
  assert.deepEqual(document.owner, { before: 'a', after: 'b', epoch: 2 });
  assert.ok(document.workload.operationsAfter > document.workload.operationsBefore);
  assert.ok(document.rounds >= 1, 'the first round is live');
  const pages = document.memoryBytes / 4096;
  assert.ok(document.pages.zero + document.pages.raw > pages, 'all, and what was written since');
  assert.ok(document.wireBytes >= document.rawBytes, 'raw pages cost at least their bytes');
});
