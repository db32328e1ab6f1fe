/** Held migrations between whole agents, in an otherwise fault-free cluster. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate, type Violation } from '../../../sim/index.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { SECOND_US } from '../../../sim/operations/site/site.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SimHost } from '../../../sim/world/world.ts';
import { HeldMigrationState } from '../../../src/protocols/migration/source/hold-state.ts';

const ids = { migrationId: 'abcdef012345', transferId: 0xabcdef012345 };

type Story = (op: Operator, from: SimHost, to: SimHost) => Script;

/** Holds a migration of `mail`, whose rules allow only its source and its destination. */
function whileHeld(seconds: number, story: Story): Violation | null {
  let isTold = false;
  function* script(op: Operator): Script {
    yield* op.sleep(5);
    const from = op.hostOf('mail') ?? assert.fail('the VM runs');
    const to = op.site.world.hostAt(2 - from.index);
    op.begin(
      from,
      { type: 'migrate', vm: 'mail', options: { to: to.name, hold: true }, ids },
      () => {},
    );
    yield* op.sleep(2);
    yield* story(op, from, to);
    isTold = true;
  }
  const onRun = ({ site }: OperationsRun): void =>
    void perform(site.world, script(new Operator(site, 'test')), () => {});
  const scenario = operationsScenario({ features: ['rules', 'fencing'], onRun });
  const timing = { chaosUs: (5 + seconds) * SECOND_US };
  const { violation } = simulate(scenario, {
    seed: 1,
    hosts: 3,
    plan: calmPlan,
    workload: { clients: 0 },
    timing,
  });
  assert.ok(violation !== null || isTold);
  return violation;
}

function holdOn(op: Operator, host: SimHost) {
  return op.migrations(host).find(({ migrationId }) => migrationId === ids.migrationId)?.hold;
}

it('a VM in a held migration fails over to the destination, which boots it instead of running the partial copy', () => {
  const violation = whileHeld(30, function* (op, from, to) {
    const [copy] = op.site.copies.of('mail').filter(({ process }) => process.host === to.name);
    assert.ok(copy !== undefined && holdOn(op, to)?.isHolding);
    op.site.machine(from).powerOff(60 * SECOND_US, false);
    yield* op.sleep(28);
    assert.equal(op.listed(to, 'mail')?.state, 'running');
    assert.equal(copy.process.isAlive, false);
  });
  assert.equal(violation, null);
});

it('a held migration survives a long outage of its destination, and refuses a cutover during the outage', () => {
  const violation = whileHeld(25, function* (op, from, to) {
    op.site.machine(to).stopAgent(12 * SECOND_US);
    yield* op.sleep(10);
    assert.equal(holdOn(op, from)?.downtimeMs, null);
    assert.equal((yield* op.run(from, { type: 'cutover', ...ids })).ok, false);
    yield* op.sleep(11);
    assert.equal(typeof holdOn(op, from)?.downtimeMs, 'number');
    assert.equal((yield* op.run(from, { type: 'cutover', ...ids })).ok, true);
    yield* op.sleep(2);
    assert.equal(op.listed(to, 'mail')?.state, 'running');
  });
  assert.equal(violation, null);
});

it('the checkers catch a source that does not wait for the cutover', (t) => {
  t.mock.getter(HeldMigrationState.prototype, 'isHeld', () => false);
  assert.equal(whileHeld(1, (op) => op.sleep(1))?.checker, 'held-copies');
});
