/** QEMU's stream over a dedicated connection, under the faults of scenario `migration`. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { simulate } from '../../../sim/index.ts';
import { migrationScenario } from '../../../sim/scenarios/migration.ts';

const small = { hosts: 3, timing: { chaosUs: 10_000_000 }, workload: { operations: 200 } };

test('a VM migrates over a dedicated connection, and through the transfer engine if that connection breaks', () => {
  const scenario = migrationScenario({ hasTrustedNetwork: true, hasQemuFaults: true });
  const unseen = new Set([
    'a QEMU arrived over a dedicated connection',
    'a dedicated connection broke',
    'a QEMU arrived after its copy started over',
  ]);
  for (let seed = 1; seed <= 60 && unseen.size > 0; seed += 1) {
    const { violation, sometimes } = simulate(scenario, { seed, ...small });
    assert.equal(violation, null);
    for (const probe of unseen) if (sometimes[probe]) unseen.delete(probe);
  }
  assert.deepEqual([...unseen], []);
});
