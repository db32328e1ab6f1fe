/** Drains and autostart under seeds, and the faults that their checkers must catch. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { setDrained } from '../../../sim/operations/tasks/maintenance.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

const idle = { hosts: 3, plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 4_000_000 } };

function violationOf(seed: number, onRun: (run: OperationsRun) => void): string {
  const scenario = operationsScenario({ features: ['maintenance'], onRun });
  return simulate(scenario, { seed, ...idle }).violation?.checker ?? 'none';
}

it('hosts are drained, rebooted and restored under faults', () => {
  const reached = new Set<string>();
  for (const seed of [1, 2, 3, 4, 5, 6, 7]) {
    const scenario = operationsScenario({ features: ['maintenance', 'restarts'] });
    const { violation, sometimes } = simulate(scenario, { seed, hosts: 3 });
    assert.equal(violation, null, `seed ${seed}`);
    for (const [probe, count] of Object.entries(sometimes)) if (count > 0) reached.add(probe);
  }
  assert.ok(reached.has('a VM returned to a restored host'));
  assert.ok(reached.has('autostart followed a reboot'));
});

it('the checkers catch a VM that starts on a drained host', () => {
  const onRun = ({ site }: OperationsRun): void => {
    const op = new Operator(site, 'test');
    const host = site.world.hostAt(1);
    function* script(): Script {
      while (site.isCalm) yield* op.sleep(0.2);
      yield* op.run(host, { type: 'stop', vm: 'web', force: true });
      assert.ok(yield* setDrained(op, host, host, true));
      yield* op.sleep(0.1);
      (site.agents.node(host) ?? assert.fail()).placement.drains.has = () => false;
      yield* op.run(host, { type: 'start', vm: 'web', host: host.name });
    }
    perform(site.world, script(), () => {});
  };
  assert.equal(violationOf(1, onRun), 'drains');
});

it('the checkers catch an agent that ignores autostart', () => {
  const onRun = ({ site }: OperationsRun): void =>
    site.journal.on('agentStarted', (_, { node }) => {
      Object.assign(node.vms.knowledge, { hasAutostart: () => false });
    });
  assert.ok([1, 2, 3, 4].some((seed) => violationOf(seed, onRun) === 'autostart'));
});
