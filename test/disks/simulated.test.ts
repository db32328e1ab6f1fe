/** Runs the production disk code in the simulator's `migration` scenario. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';

const small = { timing: { chaosUs: 4_000_000 }, workload: { operations: 100 } };

for (const hasSharedRam of [false, true]) {
  const path = hasSharedRam ? 'the direct path' : "QEMU's stream";
  const scenario = migrationScenario({ hasDisk: true, hasSharedRam });

  test(`under faults, a disk migrates with memory sent over ${path}, is verified, and returns to its old image`, () => {
    const missing = new Set(['a disk was compared', 'a VM returned to the image that it left']);
    if (hasSharedRam) missing.add('a disk went along on the direct path');
    for (let seed = 1; seed <= 20 && missing.size > 0; seed += 1) {
      const { violation, sometimes } = simulate(scenario, { seed, ...small });
      assert.equal(violation, null);
      for (const probe of missing) if (sometimes[probe]) missing.delete(probe);
    }
    assert.deepEqual([...missing], []);
  });
}
