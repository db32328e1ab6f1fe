/** A few seeds of `npm run lives`, which together have every feature. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runLifecycles } from './run-lifecycles.ts';

test('after random hot-plugs, snapshots, migrations and restarts, each VM runs on one host, intact, with no write lost', async (t) => {
  const reports = await runLifecycles({
    seeds: [1, 2, 3, 4],
    seconds: null,
    onReport: ({ seed, story }) => t.diagnostic(`seed ${seed}: ${story.join(', ')}`),
  });
  assert.deepEqual(
    reports.filter(({ fault }) => fault !== null),
    [],
  );
});
