/** What overrules a `virsh start` while the embedder's program prepares for the domain. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script, wait } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { virshStart } from '../../../sim/operations/tasks/virsh.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/host.ts';
import { succeeded } from '../../../src/util/errors.ts';

type Story = (op: Operator, home: SimHost, other: SimHost) => Script;

const STOP = { type: 'stop', vm: 'cache', force: true } as const;

/** Ends the domain's run, starts it with virsh, and plays `story` during the preparation. */
function outcomeOf(ending: 'stopped' | 'killed', story: Story): string | undefined {
  function* script(op: Operator): Script {
    const { site } = op;
    while (site.isCalm) yield* op.sleep(0.2);
    site.isCalm = true;
    yield* op.sleep(1.5);
    const vm = site.vms.find(({ name }) => name === 'cache') ?? assert.fail();
    const home = op.hostOf(vm.name) ?? assert.fail();
    if (ending === 'stopped') yield* op.run(home, STOP);
    else site.copies.kill(site.copies.of(vm.name)[0] ?? assert.fail());
    while (op.ownerOf(home, vm.name) !== null) yield* op.sleep(0.1);
    const accept = yield* wait<() => void>((resume) => {
      for (const host of site.world.hosts) {
        (site.agents.node(host) ?? assert.fail()).view.preparations = {
          isNeeded: () => true,
          prepare: (_, done) => {
            host.after(0, 'prepare', () => resume(() => done(succeeded(undefined))));
            return () => {};
          },
        };
      }
      virshStart(site, vm, home);
    });
    yield* story(op, home, site.world.hostAt(home.index + 1));
    home.after(0, 'prepared', accept);
    yield* op.sleep(3);
    site.world.violate('story', site.copies.of(vm.name).length > 0 ? 'runs' : 'off');
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, script(new Operator(site, 'test')), () => {});
  const scenario = operationsScenario({ features: ['domains'], onRun });
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 60 * SECOND_US } };
  return simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation?.message;
}

it('a stop through another host fails, and names the host that prepares for the domain', () => {
  const story: Story = function* (op, home, other) {
    assert.match(errorTextOf(yield* op.run(other, STOP)), RegExp(`starting on "${home.name}"`));
  };
  assert.equal(outcomeOf('stopped', story), 'runs');
});

it('a stop of a domain that had ended unasked succeeds, and cancels virsh start', () => {
  const story: Story = function* (op, _, other) {
    assert.equal(errorTextOf(yield* op.run(other, STOP)), '');
  };
  assert.equal(outcomeOf('killed', story), 'off');
});

it('a drain of the host cancels virsh start', () => {
  const story: Story = function* (op, { name: host }, other) {
    assert.ok((yield* op.run(other, { type: 'setDrained', host, isDrained: true })).ok);
  };
  assert.equal(outcomeOf('stopped', story), 'off');
});

it('a shutdown of the host cancels virsh start', () => {
  const story: Story = function* (op, home) {
    assert.ok((yield* op.run(home, { type: 'prepareShutdown', isPowerOff: false })).ok);
  };
  assert.equal(outcomeOf('stopped', story), 'off');
});
