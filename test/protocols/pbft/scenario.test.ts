/**
 * Small runs of the `byzantine` scenario and of Twins. The museum of known bugs tests the other
 * checkers.
 */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { PbftClusterOptions } from '../../../sim/pbft/cluster.ts';
import { runTwinsCase, TWINS_CASES } from '../../../sim/pbft/twins.ts';
import { byzantineScenario } from '../../../sim/scenarios/byzantine.ts';

function checkerOf(mutate: PbftClusterOptions['mutate']): string | undefined {
  const scenario = byzantineScenario({ lies: ['equivocating'], conspiracyPermyriad: 0, mutate });
  const small = {
    hosts: 4,
    plan: calmPlan,
    workload: { operations: 5 },
    timing: { chaosUs: 1_000_000 },
  };
  return simulate(scenario, { seed: 1, ...small }).violation?.checker;
}

test('the checker detects a member that fails to convict a provably Byzantine member', () => {
  assert.equal(
    checkerOf((pbft) => pbft),
    undefined,
  );
  const lenient = checkerOf(({ step, status }) => ({
    status,
    step: (input, nowUs) => step(input, nowUs).filter(({ type }) => type !== 'convicted'),
  }));
  assert.equal(lenient, 'lies-convicted');
});

test('PBFT passes an evenly spaced sample of the Twins scenarios, in which two nodes share one identity', () => {
  for (let number = 0; number < TWINS_CASES; number += 4_999)
    assert.equal(runTwinsCase(number), null);
});
