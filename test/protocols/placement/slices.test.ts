/** Planning for 100 VMs can be interrupted after a small share of its work. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlanGoal } from '../../../src/ports/placement.ts';
import { PlacementChecker } from '../../../src/protocols/placement/checker.ts';
import type { Cluster } from '../../../src/protocols/placement/cluster.ts';
import { planInterruptibly } from '../../../src/protocols/placement/planning.ts';
import { LocalSearch } from '../../../src/protocols/placement/search.ts';
import { cluster, host, vm } from './scene.ts';

const VMS = Array.from({ length: 100 }, (_, at) => vm(`v${at}`, 2));
const REBALANCE: PlanGoal = { type: 'rebalance', subject: '' };

function twoHosts(emptyHostGib: number): Cluster {
  return cluster([host('a', 200, { vms: VMS }), host('b', emptyHostGib)]);
}

/** Plans, and counts the uninterrupted steps that called the mocked method. */
function stepsCalling(mock: { callCount(): number }, goal: PlanGoal, group: Cluster): number {
  let [steps, calls] = [0, 0];
  for (const _ of planInterruptibly(goal, group)) {
    if (mock.callCount() > calls) steps += 1;
    calls = mock.callCount();
  }
  return steps;
}

test('the rebalancing planner yields after checking the placement rules of each VM', (context) => {
  const { mock } = context.mock.method(PlacementChecker.prototype, 'violations');
  assert.ok(stepsCalling(mock, REBALANCE, twoHosts(200)) >= VMS.length);
});

test('the rebalancing planner yields after each migration that it chooses', (context) => {
  const { mock } = context.mock.method(PlacementChecker.prototype, 'refusals');
  assert.ok(stepsCalling(mock, REBALANCE, twoHosts(200)) >= 40);
});

test('the planner that returns VMs to a restored host yields after each VM', (context) => {
  const { mock } = context.mock.method(PlacementChecker.prototype, 'refusals');
  const group = { ...twoHosts(200), vmsAtLastDrainOf: () => VMS.map(({ name }) => name) };
  assert.ok(stepsCalling(mock, { type: 'restore', subject: 'b' }, group) >= VMS.length);
});

test('the evacuation planner yields after each round of its local search', (context) => {
  const { mock } = context.mock.method(LocalSearch.prototype, 'run');
  const steps = stepsCalling(mock, { type: 'evacuate', subject: 'a' }, twoHosts(150));
  assert.ok(steps > 1);
  assert.equal(steps, mock.callCount());
});
