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

test('a member that lets a proven liar go is found out', () => {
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

test('cases from all over Twins pass', () => {
  for (let number = 0; number < TWINS_CASES; number += 4_999)
    assert.equal(runTwinsCase(number), null);
});
