/** The bugs that the final checks of hung storage and of a lying fence device must catch. */
import { it } from 'node:test';
import { StorageHangs } from '../../../sim/hypervisor/disk/hangs.ts';
import { SHARED_VOLUME } from '../../../sim/hypervisor/disk/storage.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import { FenceDeviceTrust } from '../../../src/protocols/vms/fence-device-trust.ts';
import { assertFound, type Hunt } from '../planted.ts';

const idle = { hosts: 3, plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 1_000_000 } };

function idleRuns(...features: readonly Feature[]): Pick<Hunt, 'seeds' | 'run'> {
  return { seeds: 5, run: (seed) => simulate(operationsScenario({ features }), { seed, ...idle }) };
}

it('the checkers catch a hung mount that blocks the calls on other mounts', ({ mock }) => {
  const { pass } = StorageHangs.prototype;
  const behindSharedVolume: typeof pass = function (this: StorageHangs, paths, ...rest) {
    pass.call(this, [...paths, SHARED_VOLUME], ...rest);
  };
  mock.method(StorageHangs.prototype, 'pass', behindSharedVolume);
  assertFound({
    checker: 'hung-storage',
    pattern: /does not migrate beside hung storage/,
    ...idleRuns('hungStorage', 'sharedDisk', 'localDisk'),
  });
});

it('the checkers catch fencing with a device that is known to lie', ({ mock }) => {
  mock.method(FenceDeviceTrust.prototype, 'objectionTo', () => null);
  assertFound({ checker: 'one-runner', ...idleRuns('fencing', 'fenceDevices') });
});

it('the checkers catch a lying fence device that no host reports', ({ mock }) => {
  mock.getter(FenceDeviceTrust.prototype, 'distrustReasons', () => new Map());
  assertFound({ checker: 'fence-devices', ...idleRuns('fencing', 'fenceDevices') });
});
