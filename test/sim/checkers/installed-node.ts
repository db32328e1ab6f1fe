/** An agent of a calm simulated cluster whose VMs run. */
import assert from 'node:assert/strict';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';

export function installedNode(isPbft: boolean): SpawnedNode {
  const runs: OperationsRun[] = [];
  const scenario = operationsScenario({
    features: isPbft ? ['pbft'] : [],
    onRun: (run) => runs.push(run),
  });
  const options = {
    seed: 1,
    hosts: 4,
    plan: calmPlan,
    timing: { chaosUs: 3_000_000 },
    workload: { clients: 0 },
  };
  assert.equal(simulate({ ...scenario, progressed: () => true }, options).violation, null);
  const site = runs[0]?.site;
  return site?.agents.node(site.world.hostAt(0)) ?? assert.fail('no agent runs');
}
