import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PlanGoal } from '../../src/ports/placement.ts';
import type { Cluster } from '../../src/protocols/placement/cluster.ts';
import { buildExactSolverTask } from '../../src/protocols/placement/exact/exact-task.ts';
import { plan } from '../../src/protocols/placement/planning.ts';
import { solveWithHighs } from '../../src/system/highs.ts';
import { cluster, host, vm } from '../protocols/placement/scene.ts';

const EVACUATE = { type: 'evacuate', subject: 'a' } as const;
const vmsOf = (...sizes: readonly number[]) => ({ vms: sizes.map((gib) => vm(`v${gib}`, gib)) });

/**
 * Returns the VMs moved by the heuristic search, those moved by the final plan, and whether that
 * plan is proven optimal.
 */
async function solved(goal: PlanGoal, group: Cluster) {
  const searched = plan(goal, group) ?? assert.fail();
  const task = buildExactSolverTask(goal, group, searched) ?? assert.fail();
  const best = task.toPlan((await solveWithHighs(task.model, 600)) ?? assert.fail());
  const moved = [searched, best].map(({ steps }) =>
    steps
      .map((step) => step.vm)
      .sort()
      .join(),
  );
  return [...moved, best.isOptimal];
}

test('the exact solver evacuates more VMs than the largest-first heuristic, and proves its plan optimal', async () => {
  const group = cluster([host('a', 64, vmsOf(6, 4, 3)), host('b', 7), host('c', 64)]);
  assert.deepEqual(await solved(EVACUATE, { ...group, quarantined: ['c'] }), ['v6', 'v3,v4', true]);
});

test('the exact solver finds a cheaper rebalancing plan than the greedy heuristic', async () => {
  const group = cluster([host('a', 100, vmsOf(30, 20, 19, 31)), host('b', 80)]);
  assert.deepEqual(await solved({ type: 'rebalance', subject: '' }, group), [
    'v19,v31',
    'v19,v20',
    true,
  ]);
});

test('a solution that would use up the failover capacity is discarded, and no optimality is claimed', async () => {
  const group = cluster([
    host('a', 8, vmsOf(4)),
    host('b', 6),
    host('c', 5, { ...vmsOf(5), reserve: true }),
  ]);
  assert.deepEqual(await solved(EVACUATE, group), ['', '', undefined]);
});
