/** A lost quorum, its recovery and the return of the absent hosts, between whole agents. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate, type Violation } from '../../../sim/index.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

function run(seed: number, onRun: (run: OperationsRun) => void = () => {}): Violation | null {
  const scenario = operationsScenario({ features: ['disaster', 'sharedDisk', 'rules'], onRun });
  const options = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 1_000_000 } };
  return simulate(scenario, { seed, hosts: 3 + (seed % 3), ...options }).violation;
}

it('recovers a cluster, takes its hosts back and restores a VM', () => {
  for (const seed of [1, 2, 3, 4]) assert.equal(run(seed), null);
});

it('takes a reinstalled host back into a cluster that changed from PBFT to Raft', () => {
  assert.equal(simulate(operationsScenario(), { seed: 24 }).violation, null);
});

it('catches an absent host that keeps its copy of a claimed VM', () => {
  const plant = ({ site }: OperationsRun): void =>
    site.journal.on('agentStarted', (_, { node }) => {
      node.log.keepOnly = () => {};
    });
  const isCaught = (seed: number): boolean =>
    /keeps its old copy/.test(run(seed, plant)?.message ?? '');
  assert.ok(Array.from({ length: 30 }, (_, at) => 3 * at).some(isCaught));
});
