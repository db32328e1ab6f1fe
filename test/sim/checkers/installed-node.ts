/** Agents of calm simulated clusters whose VMs run. Tests share them, and must not change them. */
import assert from 'node:assert/strict';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';

export const raftNode: SpawnedNode = installedNode(false);
export const pbftNode: SpawnedNode = installedNode(true);

function installedNode(isPbft: boolean): SpawnedNode {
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
  const progressed: typeof scenario.progressed = ({ clients }) => {
    // A run lasts until its clients have finished, or else for a quarter of an hour.
    clients.dismiss();
    return true;
  };
  assert.equal(simulate({ ...scenario, progressed }, options).violation, null);
  const site = runs[0]?.site;
  return site?.agents.node(site.world.hostAt(0)) ?? assert.fail('no agent runs');
}
