/** The bugs that the checkers of wanted states must catch. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import { VmEndReports } from '../../../src/actors/node/custody/end-reports.ts';
import type { RunEnding } from '../../../src/ports/ownership/wanted.ts';
import { RestartLoop } from '../../../src/protocols/vms/restart/loop.ts';

function firstViolation(): string {
  const scenario = operationsScenario({
    features: ['restarts', 'fencing', 'sharedDisk', 'maintenance'],
  });
  const idle = {
    hosts: 3,
    plan: calmPlan,
    workload: { clients: 0 },
    timing: { chaosUs: 1_000_000 },
  };
  for (let seed = 1; seed <= 30; seed += 1) {
    const { violation } = simulate(scenario, { seed, ...idle });
    if (violation !== null) return violation.message;
  }
  return 'none';
}

for (const [truth, lie, finding] of [
  ['shutDown', 'crashed', /taken for a crash/],
  ['crashed', 'shutDown', /stays off after a crash/],
  ['stopped', 'crashed', /boots on .* after its stop/],
] as const) {
  it(`the checkers catch an agent that reports the end of a VM's run as "${lie}" instead of "${truth}"`, ({
    mock,
  }) => {
    const { add } = VmEndReports.prototype;
    mock.method(
      VmEndReports.prototype,
      'add',
      function (
        this: VmEndReports,
        vm: string,
        epoch: number,
        ending: RunEnding,
        reason?: string,
        done?: () => void,
      ) {
        add.call(this, vm, epoch, ending === truth ? lie : ending, reason, done);
      },
    );
    assert.match(firstViolation(), finding);
  });
}

it('the checkers catch a restart loop that gives up after one failed start', ({ mock }) => {
  const { step } = RestartLoop.prototype;
  mock.method(
    RestartLoop.prototype,
    'step',
    function (this: RestartLoop, input: Parameters<typeof step>[0]) {
      return input.type === 'tried' && input.error !== null ? [] : step.call(this, input);
    },
  );
  assert.match(firstViolation(), /stays off after a crash/);
});
