/**
 * Checks that the benchmarks' competing planners work, because beating a broken one would prove
 * nothing.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dqnCost } from '../../bench/placement/dqn.ts';
import { Lstm, trainLstm } from '../../bench/placement/lstm.ts';
import { PlacementEvaluator } from '../../src/protocols/placement/evaluator.ts';
import { formatLinearProgram } from '../../src/protocols/placement/exact/linear-model.ts';
import type { PlacementModel } from '../../src/protocols/placement/problem.ts';
import { solveWithHighs } from '../../src/system/highs.ts';
import { seededRandomStream } from '../../src/util/seeded-stream.ts';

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

test("training lowers the cost of the Q-network's placement for an overloaded host", () => {
  const [untrained, trained] = [dqnCost(CROWDED, 1, 1), dqnCost(CROWDED, 1, 1_500)];
  assert.ok(
    trained < untrained && trained < new PlacementEvaluator(CROWDED).cost / 4,
    `${untrained} ${trained}`,
  );
});

test("the LSTM's backpropagated gradients match the finite differences of its loss", () => {
  const model = new Lstm(seededRandomStream(1));
  const history = [30, 50, 20, 80, 40];
  const loss = (): number => Math.abs(Math.log(model.forecast(history) / 500));
  model.backward(history, 500);
  for (const weight of [...model.gates.rows, ...model.head.rows].flat()) {
    const before = loss();
    weight.value += 1e-6;
    assert.ok(Math.abs((loss() - before) / 1e-6 - weight.gradient) < 1e-5);
    weight.value -= 1e-6;
  }
});

test('the LSTM learns to predict the next change of a periodic signal', () => {
  const trace = Array.from({ length: 96 }, (_, at) => (at % 12 < 6 ? 100 : 300));
  const model = trainLstm([trace], 100);
  assert.ok(model.forecast(trace.slice(0, 30)) > 1.5 * model.forecast(trace.slice(0, 36)));
});
