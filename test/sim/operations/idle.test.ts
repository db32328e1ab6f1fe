/** What an agent asks of a QEMU to which nothing happens. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { SimQemu } from '../../../sim/hypervisor/qemu/qemu.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

it('an idle VM is rarely polled, yet a pause or resume through its monitor is reported immediately', () => {
  const asked: string[] = [];
  const shown: unknown[] = [];
  function* story(op: Operator): Script {
    yield* op.sleep(5);
    const qemu = op.site.copies.of('cache')[0]?.process;
    assert.ok(qemu instanceof SimQemu);
    const run = qemu.run.bind(qemu);
    qemu.run = (command, ...rest) => {
      asked.push(command);
      return run(command, ...rest);
    };
    yield* op.sleep(6);
    qemu.run = run;
    for (const command of ['stop', 'cont', 'stop', 'cont']) {
      qemu.run(command);
      yield* op.sleep(0.3);
      shown.push(op.site.agents.node(qemu.simHost)?.view.guests.get('cache')?.state);
    }
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, story(new Operator(site, 'test')), () => {});
  const scenario = operationsScenario({ features: [], onRun });
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 10_000_000 } };
  assert.equal(simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation, null);
  const count = (command: string): number => asked.filter((each) => each === command).length;
  assert.deepEqual([count('query-status'), count('query-block')], [2, 6]);
  assert.deepEqual(shown, ['paused', 'running', 'paused', 'running']);
});
