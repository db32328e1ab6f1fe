/**
 * Reproduces faults that seeds of the `operations` scenario found, each in an otherwise fault-free
 * cluster.
 */
import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { storageOf } from '../../../sim/hypervisor/disk/storage.ts';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { runRecordsOf } from '../../../sim/hypervisor/qemu/run-directory.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { changeGroup } from '../../../sim/operations/tasks/cluster.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

describe('an agent whose QEMU is unresponsive', () => {
  it("does not fill QEMU's command queue with status polls", () => {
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

describe('a host that was declared powered off and removed', () => {
  it('kills a VM that its restarted agent cannot take over', () => {
    let isKilled = false;
    function* story(op: Operator): Script {
      yield* op.sleep(5);
      const qemu = op.site.copies.of('cache')[0]?.process;
      assert.ok(qemu instanceof SimQemu);
      const host = qemu.simHost;
      const { failing } = storageOf(host).records;
      const record = `${runRecordsOf(qemu).directory}/guest.json`;
      failing.add(record);
      const machine = op.site.machine(host);
      machine.stopAgent(0);
      machine.setIsolated(true);
      const unlock = machine.lock();
      yield* op.sleep(6);
      const at = op.agents[0] ?? assert.fail();
      yield* changeGroup(op, at, { type: 'remove', host: host.name, hostIsFenced: true });
      unlock();
      yield* op.sleep(8);
      isKilled = !qemu.isAlive;
      failing.delete(record);
    }
    const onRun = ({ site }: OperationsRun): void =>
      void perform(site.world, story(new Operator(site, 'test')), () => {});
    const scenario = operationsScenario({ features: [], onRun });
    const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 20_000_000 } };
    assert.equal(simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation, null);
    assert.ok(isKilled);
  });
});
