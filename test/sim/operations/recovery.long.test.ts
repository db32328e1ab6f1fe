/** A lost quorum, its recovery and the return of the absent hosts, between whole agents. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type SimulationResult, simulate } from '../../../sim/index.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';

function run(seed: number, onRun: (run: OperationsRun) => void = () => {}): SimulationResult {
  const features = ['disaster', 'backups', 'sharedDisk', 'rules', 'sabotage'] as const;
  return simulate(operationsScenario({ features, onRun }), { seed, hosts: 3 + (seed % 3) });
}

it('a cluster is recovered repeatedly under faults, its hosts rejoin and a VM is restored', () => {
  const results = [1, 2, 3, 4].map((seed) => run(seed));
  for (const { seed, violation } of results) assert.equal(violation, null, `seed ${seed}`);
  for (const probe of ['a cluster was recovered twice', 'a host rejoined during faults'])
    assert.ok(
      results.some(({ sometimes }) => sometimes[probe]),
      probe,
    );
});

it('a reinstalled host rejoins a cluster that changed from PBFT to Raft', () => {
  assert.equal(simulate(operationsScenario(), { seed: 24 }).violation, null);
});

it('the checkers catch an absent host that keeps its copy of a claimed VM', () => {
  const plant = ({ site }: OperationsRun): void =>
    site.journal.on('agentStarted', (_, { node }) => {
      node.log.killVmsExcept = () => {};
    });
  const isCaught = (seed: number): boolean =>
    /keeps its old copy/.test(run(seed, plant).violation?.message ?? '');
  assert.ok(Array.from({ length: 30 }, (_, at) => 3 * at).some(isCaught));
});
