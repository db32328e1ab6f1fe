import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { checkDeterminism, simulate } from '../../../sim/index.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

const short = { timing: { chaosUs: 12_000_000 } };

describe('the operations scenario', () => {
  it('passes its first seeds', () => {
    for (const seed of [1, 2]) {
      const { violation, sometimes } = simulate(operationsScenario(), { seed, ...short });
      assert.equal(violation, null, `seed ${seed}`);
      assert.ok((sometimes['a VM started'] ?? 0) >= 2, `seed ${seed} starts its VMs`);
    }
  });

  it('reproduces a seed event by event', () => {
    const features = ['migrations', 'restarts', 'localDisk', 'monitor', 'sabotage'] as const;
    const options = { seed: 3, hosts: 3, ...short };
    const { equal, result } = checkDeterminism(operationsScenario({ features }), options);
    assert.deepEqual([equal, result.violation], [true, null]);
  });
});
