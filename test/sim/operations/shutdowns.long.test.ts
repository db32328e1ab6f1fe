/** Orderly shutdowns and late mounts under seeds, and the bugs that their checkers must catch. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { Machine } from '../../../sim/operations/site/machine.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import type { SpawnedNode } from '../../../src/actors/assembly/spawn.ts';
import { HostShutdown } from '../../../src/protocols/vms/host-shutdown.ts';
import { PowerButtons } from '../../../src/protocols/vms/power-buttons.ts';

const FEATURES: readonly Feature[] = ['reboots', 'maintenance', 'fencing'];
const idle = { hosts: 3, plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 1_000_000 } };

function firstViolation(plant: (node: SpawnedNode) => void = () => {}): string {
  const scenario = operationsScenario({
    features: FEATURES,
    onRun: ({ site }) => site.journal.on('agentStarted', (_, { node }) => plant(node)),
  });
  for (let seed = 1; seed <= 20; seed += 1) {
    const { violation } = simulate(scenario, { seed, ...idle });
    if (violation !== null) return violation.message;
  }
  return 'none';
}

it('hosts shut down cleanly under faults', () => {
  for (const [seed, feature] of [
    [1, 'domains'],
    [2, 'evacuatesAtShutdown'],
  ] as const) {
    const scenario = operationsScenario({ features: [...FEATURES, feature] });
    assert.equal(simulate(scenario, { seed, hosts: 3 }).violation, null, `seed ${seed}`);
  }
});

it('the checkers catch fencing that ignores an announced shutdown', () => {
  const found = firstViolation(({ vms }) =>
    Object.assign(vms.knowledge, { hostRecordOf: () => null }),
  );
  assert.match(found, /fenced during its announced reboot/);
});

it('the checkers catch a host shutdown that excludes its VMs from failover', () => {
  const found = firstViolation(({ view }) =>
    Object.assign(view, { canFailOver: () => false, waitsForFencing: () => false }),
  );
  assert.match(found, /stays off after the shutdown/);
});

it('the checkers catch an autostart on a host that is shutting down', () => {
  const found = firstViolation(({ vms }) =>
    Object.assign(vms.knowledge, { isShuttingDown: () => false }),
  );
  assert.match(found, /boots on .*, which is shutting down/);
});

it('the checkers catch a host shutdown that does not wait for its VMs', ({ mock }) => {
  mock.getter(HostShutdown.prototype, 'progress', () => ({
    isOver: true,
    remaining: [],
    killed: [],
  }));
  assert.match(firstViolation(), /still runs there/);
});

it('the checkers catch a VM start that does not wait for its mounts', ({ mock }) => {
  mock.method(Machine.prototype, 'mountProblem', () => null);
  assert.match(firstViolation(), /storage is not mounted/);
});

it("the checkers catch a host that shuts down while its agent is down, without pressing the VMs' power buttons", ({
  mock,
}) => {
  mock.method(PowerButtons.prototype, 'step', () => [{ type: 'finish' }]);
  assert.match(firstViolation(), /without an agent, and cache still runs/);
});
