import assert from 'node:assert/strict';
import { test } from 'node:test';
import { arbitraries, type FaultPlan, faultCount, type PlanShape } from '../../sim/index.ts';
import { fc } from '../util/fast-check.ts';

const SHAPE: PlanShape = { hosts: 3, clients: 0, durationUs: 5e6 };

/** Shrinks the first plan that `fails`, and counts the simulations that this would have cost. */
function shrunk(shape: PlanShape, seed: number, fails: (plan: FaultPlan) => boolean) {
  let runs = 0;
  const property = fc.property(arbitraries.faultPlan(shape), (plan) => {
    const hasFailed = fails(plan);
    if (hasFailed || runs > 0) runs += 1;
    return !hasFailed;
  });
  const { counterexample } = fc.check(property, { seed, numRuns: 1000 });
  return { plan: counterexample?.[0] ?? assert.fail('no plan failed'), runs };
}

function kindsOf({ faults }: FaultPlan): string[] {
  return faults.map(({ kind }) => kind).sort();
}

test('a fault plan shrinks to the faults that cause the failure, in about 100 runs', () => {
  const fails = (plan: FaultPlan) =>
    ['crash', 'pause'].every((kind) => kindsOf(plan).includes(kind));
  for (let seed = 1; seed <= 10; seed += 1) {
    const { plan, runs } = shrunk(SHAPE, seed, fails);
    assert.deepEqual(kindsOf(plan), ['crash', 'pause']);
    assert.equal(faultCount(plan), 2);
    assert.ok(runs <= 110, `${runs} runs for seed ${seed}`);
  }
});

test('shrinking drops faults that only affect timing, by moving the one essential fault to a different time', () => {
  // A crash must hit a certain half second, which every other fault delays.
  const fails = ({ faults }: FaultPlan) =>
    faults.some(({ kind, atUs }) => kind === 'crash' && Math.floor(atUs / 5e5) === faults.length);
  for (let seed = 1; seed <= 10; seed += 1) {
    const { plan } = shrunk({ ...SHAPE, kinds: ['crash', 'pause', 'loss'] }, seed, fails);
    assert.deepEqual(kindsOf(plan), ['crash']);
  }
});

test('shrinking keeps the network noise that the failure needs, and removes all other faults', () => {
  const { plan } = shrunk(SHAPE, 1, ({ network }) => network.lossPermyriad > 0);
  assert.equal(faultCount(plan), 1);
  assert.ok(plan.network.lossPermyriad > 0);
});

test('a shrunk plan keeps a fault of every fault model', () => {
  const { plan } = shrunk({ ...SHAPE, models: [['crash'], ['loss']] }, 1, () => true);
  assert.deepEqual(kindsOf(plan), ['crash', 'loss']);
});
