import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { calmPlan, checkDeterminism, simulate } from '../../../sim/index.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

const short = { timing: { chaosUs: 12_000_000 } };

describe('the scenario operations', () => {
  it('passes its first seeds', () => {
    for (const seed of [1, 2]) {
      const { violation, sometimes } = simulate(operationsScenario(), { seed, ...short });
      assert.equal(violation, null, `seed ${seed}`);
      assert.ok((sometimes['a VM started'] ?? 0) >= 2, `seed ${seed} starts its VMs`);
    }
  });

  it('repeats a seed event by event', () => {
    const features = ['migrations', 'restarts', 'localDisk', 'monitor', 'sabotage'] as const;
    const options = { seed: 3, hosts: 3, ...short };
    const { equal, result } = checkDeterminism(operationsScenario({ features }), options);
    assert.deepEqual([equal, result.violation], [true, null]);
  });
});

describe('an agent whose QEMU is silent', () => {
  it('does not fill its queue with looks at the VM', () => {
    const onRun = ({ site: { world, copies } }: OperationsRun): void => {
      world.schedule(4_500_000, 'fault', 'test', null, () => {
        const qemu = copies.of('cache')[0]?.process;
        assert.ok(qemu instanceof SimQemu);
        qemu.monitor.silence(22_000_000);
      });
    };
    const scenario = operationsScenario({ features: [], onRun });
    const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 23_000_000 } };
    assert.equal(simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation, null);
  });
});

describe('a VM with a local disk', () => {
  it('starts after its agent died between its first registration and its boot', () => {
    const onRun = ({ site }: OperationsRun): void => {
      let isFirst = true;
      site.journal.on('entry', (host, { vm, now }) => {
        if (!isFirst || vm !== 'files' || now?.owner !== host.name) return;
        isFirst = false;
        host.after(0, 'fault', () => site.machine(host).stopAgent(0));
      });
    };
    const scenario = operationsScenario({ features: ['localDisk'], onRun });
    const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 1_000_000 } };
    assert.equal(simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation, null);
  });
});
