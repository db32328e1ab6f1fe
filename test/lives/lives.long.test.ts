/** A few seeds of `npm run lives`, which together have every feature. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lives } from './lives.ts';

test('whatever happens to VMs, each runs in one place, is what it should be, and loses no write', async (t) => {
  const reports = await lives({
    seeds: [1, 2, 3, 4],
    seconds: null,
    onLife: ({ seed, story }) => t.diagnostic(`seed ${seed}: ${story.join(', ')}`),
  });
  assert.deepEqual(
    reports.filter(({ fault }) => fault !== null),
    [],
  );
});
