import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlacementEvaluator } from '../../src/protocols/placement/evaluator.ts';
import { formatLinearProgram } from '../../src/protocols/placement/exact/linear-model.ts';
import type { PlacementModel } from '../../src/protocols/placement/problem.ts';
import { solveWithHighs } from '../../src/system/highs.ts';

/** Seven VMs crowd the first of four hosts. */
const CROWDED: PlacementModel = {
  resources: [{ isTransient: true, overloadWeight: 10 }],
  hosts: [40, 12, 12, 12].map((capacity) => ({ capacity: [capacity], overloadThresholds: [9] })),
  vms: [1, 2, 3, 4, 5, 6, 7, 8].map((need) => {
    return { host: need === 1 ? 1 : 0, needs: [need], moveCost: need, allowed: null, service: 0 };
  }),
  affinities: [
    { type: 'apart', members: [0, 7], zones: Int32Array.of(0, 1, 2, 3), membersPerZoneMax: 1 },
  ],
  balances: [],
  migrationCosts: { vmMoveCostWeight: 1, mostMigratedServiceWeight: 0, byHostPair: null },
};

test('HiGHS proves the same optimal cost as a brute-force search of all 65,536 placements', async () => {
  const evaluator = new PlacementEvaluator(CROWDED);
  let cost = evaluator.cost;
  for (let placement = 0; placement < 4 ** 8; placement += 1) {
    for (const vm of CROWDED.vms.keys()) evaluator.move(vm, (placement >> (2 * vm)) & 3);
    if (evaluator.violationCount === 0) cost = Math.min(cost, evaluator.cost);
  }
  const proof = await solveWithHighs(formatLinearProgram(CROWDED), 600);
  assert.equal(proof?.isProven && Math.round(proof.cost), cost);
});
