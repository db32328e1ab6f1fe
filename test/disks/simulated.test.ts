/** Runs the production disk code in the simulator's `migration` scenario. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';

const small = { timing: { chaosUs: 4_000_000 }, workload: { operations: 100 } };
const run = (seed: number) => simulate(migrationScenario({ hasDisk: true }), { seed, ...small });

test('a disk migrates under faults, is compared, and returns to the image that it left', () => {
  const missing = new Set(['a disk was compared', 'a VM returned to the image that it left']);
  for (let seed = 1; seed <= 20 && missing.size > 0; seed += 1) {
    const { violation, sometimes } = run(seed);
    assert.equal(violation, null);
    for (const probe of missing) if (sometimes[probe]) missing.delete(probe);
  }
  assert.deepEqual([...missing], []);
});
