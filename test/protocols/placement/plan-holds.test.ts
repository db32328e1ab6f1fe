import assert from 'node:assert/strict';
import { test } from 'node:test';
import { cannotHoldMigrationError } from '../../../src/protocols/migration/unholdable.ts';
import type { HostFacts } from '../../../src/protocols/placement/cluster.ts';
import {
  type PlannedMigrationReport,
  PlanRun,
} from '../../../src/protocols/placement/plans/plan-run.ts';
import { cluster, host, planned, vm } from './scene.ts';

const HOLDING: PlannedMigrationReport = { type: 'moving', hold: { downtimeMs: 7 } };

/** A held evacuation of two VMs from a to b, which has room for exactly those. */
class Evacuation {
  readonly #source: HostFacts;
  readonly run: PlanRun;
  destination = host('b', 2);
  #nowUs = 0;

  constructor() {
    this.#source = host('a', 9, { vms: [vm('v1', 1), vm('v2', 1)] });
    const goal = { type: 'evacuate', subject: 'a', hold: true } as const;
    this.run = PlanRun.begin(planned(cluster([this.#source, this.destination]), goal), 'ann');
  }

  beat(): string {
    this.#nowUs += 10_000_000;
    const now = cluster([this.#source, this.destination]);
    const orders = this.run.step({ type: 'beat', nowUs: this.#nowUs, cluster: now });
    return orders.map((order) => `${order.vm} ${order.hold}`).join(', ');
  }

  report(name: string, report: PlannedMigrationReport): void {
    this.run.step({ type: 'report', vm: name, report });
  }
}

test('a plan copies VMs one at a time, holds them all before switchover, then switches over one at a time', () => {
  const plan = new Evacuation();
  assert.equal(plan.beat(), 'v1 keep');
  plan.report('v1', HOLDING);
  plan.destination = host('b', 1, { heldCopies: { v1: vm('v1', 1).memoryBytes } });
  assert.equal(plan.beat(), 'v1 keep, v2 keep', 'the reservation is not counted twice');
  assert.equal(plan.run.displayedPlan.isHolding, undefined);
  plan.report('v2', HOLDING);
  plan.beat();
  assert.equal(plan.run.displayedPlan.isHolding, true);
  assert.deepEqual(plan.run.displayedPlan.moves[1]?.hold, { downtimeMs: 7 });
  plan.run.step({ type: 'cutover' });
  assert.equal(plan.beat(), 'v1 cutover, v2 keep');
  plan.report('v1', { type: 'moved' });
  assert.equal(plan.beat(), 'v2 cutover');
});

test('a VM whose migration cannot be held starts migrating only at the cutover', () => {
  const plan = new Evacuation();
  plan.beat();
  plan.report('v1', {
    type: 'failed',
    problem: cannotHoldMigrationError('v1', 'its RAM is private'),
  });
  assert.equal(plan.beat(), 'v2 keep');
  plan.report('v2', HOLDING);
  plan.run.step({ type: 'cutover' });
  assert.equal(plan.beat(), 'v2 cutover');
  plan.report('v2', { type: 'moved' });
  assert.equal(plan.beat(), 'v1 cutover');
});

test('stopping a held plan cancels its migrations', () => {
  const plan = new Evacuation();
  plan.beat();
  plan.report('v1', HOLDING);
  plan.run.step({ type: 'stop' });
  assert.equal(plan.beat(), 'v1 cancel');
  const problem = { code: 'ERR_DWCP_CANCELLED', message: '', hint: null };
  plan.report('v1', { type: 'failed', problem });
  const { state, moves: migrations } = plan.run.plan;
  assert.deepEqual(
    [state, ...migrations.map((migration) => migration.state)],
    ['ended', 'stopped', 'stopped'],
  );
});
