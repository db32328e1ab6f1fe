/** Whole agents, of which one lacks the bridge of the domain `cache`. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { errorTextOf } from '../../../sim/operations/operator/hints.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { runPlan } from '../../../sim/operations/tasks/plans.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { HostLibvirt } from '../../../src/hypervisors/libvirt/local-libvirt.ts';
import { succeeded } from '../../../src/util/errors.ts';

type Story = (op: Operator, owner: SimHost, unfit: SimHost) => Script;

const FIT = 'cache runs on a fit host';

/** Plays the story with each other host as the unfit one, since placement prefers one of them. */
function findings(story: Story): readonly unknown[] {
  return [1, 2].map((distance) => {
    function* script(op: Operator): Script {
      const { site } = op;
      while (site.isCalm) yield* op.sleep(0.2);
      site.isCalm = true;
      yield* op.sleep(1.5);
      const owner = op.hostOf('cache') ?? assert.fail();
      const unfit = site.world.hostAt(owner.index + distance);
      site.agents.guests(unfit).hasBridge = false;
      yield* story(op, owner, unfit);
      while ((op.hostOf('cache') ?? owner) === owner) yield* op.sleep(0.2);
      const { hasBridge } = site.agents.guests(op.hostOf('cache') ?? owner);
      site.world.violate('story', hasBridge ? FIT : 'cache runs without its bridge');
    }
    const onRun = ({ site }: OperationsRun): void =>
      void perform(site.world, script(new Operator(site, 'test')), () => {});
    const scenario = operationsScenario({ features: ['domains', 'sharedRam', 'fencing'], onRun });
    const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 60 * SECOND_US } };
    return simulate(scenario, { seed: 1, hosts: 3, ...idle }).violation?.message;
  });
}

it('a failover skips a host that cannot run the VM, and the checkers catch one that omits this check', (t) => {
  const story: Story = function* (op, owner) {
    op.site.machine(owner).powerOff(100 * SECOND_US, false);
    yield* op.sleep(1);
  };
  assert.deepEqual(findings(story), [FIT, FIT]);
  const admit: HostLibvirt['admit'] = (_name, _spec, _isHome, done) => done(succeeded([]));
  t.mock.method(HostLibvirt.prototype, 'admit', admit);
  assert.match(String(findings(story)), /lacks its bridge/);
});

it('an evacuation picks another destination when the first refuses a VM', () => {
  const story: Story = function* (op, owner) {
    yield* runPlan(op, owner, { type: 'evacuate', subject: owner.name });
  };
  assert.deepEqual(findings(story), [FIT, FIT]);
});

it('a cutover is refused while the destination cannot run the VM, and the copied data is kept', () => {
  const story: Story = function* (op, owner, to) {
    const ids = { migrationId: 'abcdef012345', transferId: 0xabcdef012345 };
    const guests = op.site.agents.guests(to);
    guests.hasBridge = true;
    op.begin(
      owner,
      { type: 'migrate', vm: 'cache', options: { to: to.name, hold: true }, ids },
      () => {},
    );
    yield* op.sleep(2);
    guests.hasBridge = false;
    assert.match(
      errorTextOf(yield* op.run(owner, { type: 'cutover', ...ids })),
      /bridge is missing.*still held/s,
    );
    guests.hasBridge = true;
    yield* op.run(owner, { type: 'cutover', ...ids });
  };
  assert.deepEqual(findings(story), [FIT, FIT]);
});

it('an unreadable VM definition fails only its own operation, and the agent serves the next one', () => {
  const story: Story = function* (op, owner, unfit) {
    yield* op.run(owner, { type: 'stop', vm: 'cache', force: true });
    const domain = op.site.libvirt?.on(owner).daemon.domain('cache') ?? assert.fail();
    const deep = `<metadata>${'<a>'.repeat(100)}${'</a>'.repeat(100)}</metadata>`;
    domain.definition = String(domain.definition).replace('<devices>', `${deep}$&`);
    const host = op.agents.find((each) => each !== owner && each !== unfit)?.name ?? assert.fail();
    assert.match(
      errorTextOf(yield* op.run(owner, { type: 'start', vm: 'cache', host: owner.name })),
      /nested deeper/,
    );
    yield* op.run(owner, { type: 'start', vm: 'cache', host });
  };
  assert.deepEqual(findings(story), [FIT, FIT]);
});
