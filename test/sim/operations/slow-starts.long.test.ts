/** Whole agents, on whose hosts the VM `cache` takes minutes to start. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';

type Story = (op: Operator, owner: SimHost, other: SimHost) => Script;

const FIVE_MINUTES = { reports: 60 };
const HANGS = { reports: 2, silences: 100 };

function play(start: { reports: number; silences?: number }, story: Story): void {
  function* script(op: Operator): Script {
    const { site } = op;
    while (site.isCalm) yield* op.sleep(0.2);
    site.isCalm = true;
    yield* op.sleep(1.5);
    const owner = op.hostOf('cache') ?? assert.fail();
    for (const host of site.world.hosts) site.agents.guests(host).slowStarts.set('cache', start);
    yield* story(op, owner, site.world.hostAt(owner.index + 1));
    site.world.violate('story', 'ended');
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, script(new Operator(site, 'test')), () => {});
  const scenario = operationsScenario({ features: ['fencing'], onRun });
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 400 * SECOND_US } };
  assert.equal(simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation?.message, 'ended');
}

it('a migration waits five minutes for a destination that makes progress', () =>
  play(FIVE_MINUTES, function* (op, owner, to) {
    const migrationResult = yield* op.run(owner, {
      type: 'migrate',
      vm: 'cache',
      options: { to: to.name },
    });
    assert.ok(migrationResult.ok, errorTextOf(migrationResult));
    assert.ok(op.site.world.nowUs > 300 * SECOND_US);
  }));

it('a VM start waits five minutes for another host, and no second start begins meanwhile', () =>
  play(FIVE_MINUTES, function* (op, owner, to) {
    yield* op.run(owner, { type: 'stop', vm: 'cache', force: true });
    let answer = 'none';
    op.begin(owner, { type: 'start', vm: 'cache', host: to.name }, (outcome) => {
      answer = outcome.ok ? outcome.value.host : errorTextOf(outcome);
    });
    yield* op.sleep(30);
    const again = yield* op.run(owner, { type: 'start', vm: 'cache', host: owner.name });
    assert.match(errorTextOf(again), /is starting on .* already/);
    const stop = yield* op.run(owner, { type: 'stop', vm: 'cache', force: true });
    assert.match(errorTextOf(stop), /is still starting/);
    assert.equal(answer, 'none');
    yield* op.sleep(275);
    assert.deepEqual([answer, op.hostOf('cache')?.name], [to.name, to.name]);
  }));

it('a migration and a VM start time out once progress reports stop', () =>
  play(HANGS, function* (op, owner, to) {
    const migrationResult = yield* op.run(owner, {
      type: 'migrate',
      vm: 'cache',
      options: { to: to.name },
    });
    assert.match(errorTextOf(migrationResult), /did not finish starting/);
    assert.ok((yield* op.run(owner, { type: 'stop', vm: 'cache', force: true })).ok);
    const host = op.site.world.hostAt(to.index + 1).name;
    assert.match(
      errorTextOf(yield* op.run(owner, { type: 'start', vm: 'cache', host })),
      /not answer/,
    );
  }));

it('a VM that starts slowly does not delay the failover of other VMs', () =>
  play(FIVE_MINUTES, function* (op, owner, other) {
    yield* op.run(other, { type: 'stop', vm: 'web', force: true });
    yield* op.run(other, { type: 'start', vm: 'web', host: owner.name });
    op.site.machine(owner).powerOff(400 * SECOND_US, false);
    yield* op.sleep(60);
    assert.equal(op.hostOf('cache'), undefined);
    assert.notEqual(op.ownerOf(other, 'cache'), owner);
    assert.notEqual(op.hostOf('web'), undefined);
  }));
