/** The checkers of single rules catch a bug that a second guard hides, or that few runs meet. */
import assert from 'node:assert/strict';
import { it } from 'node:test';
import { HostStorage } from '../../../sim/hypervisor/disk/storage.ts';
import { calmPlan, simulate } from '../../../sim/index.ts';
import { abortAfterMarks } from '../../../sim/operations/ending/volumes.ts';
import type { Feature } from '../../../sim/operations/features.ts';
import { Operator } from '../../../sim/operations/operator/operator.ts';
import { perform, type Script } from '../../../sim/operations/operator/script.ts';
import type { OperationsRun } from '../../../sim/operations/run.ts';
import { operationsScenario } from '../../../sim/scenarios/operations.ts';
import { VmRunReporter } from '../../../src/actors/node/custody/run-reports.ts';
import { QemuRunDirectories } from '../../../src/hypervisors/qemu/run-directory.ts';
import type { GuestReference } from '../../../src/ports/hypervisor.ts';
import { Attestations } from '../../../src/protocols/ownership/attestations.ts';
import { VmHistories } from '../../../src/protocols/ownership/history/histories.ts';
import { loseRecords } from '../../disks/planted-records.ts';

function firstChecker(...features: Feature[]): string {
  const scenario = operationsScenario({ features });
  for (let seed = 1; seed <= 10; seed += 1) {
    const { violation } = simulate(scenario, { seed, hosts: 4, plan: calmPlan });
    if (violation !== null) return violation.checker;
  }
  return 'none';
}

it("the checkers catch a log that allows removing the host with a VM's last copy", ({ mock }) => {
  mock.method(VmHistories.prototype, 'vmsWithLastCopyOn', () => []);
  assert.match(firstChecker('restarts'), /^(log\/a-host-with-|core\/a-motion-)/);
});

it("the checkers catch a PBFT log that accepts a single host's attestation, even if no host lies", ({
  mock,
}) => {
  mock.method(Attestations.prototype, 'refusalOf', () => null);
  assert.match(firstChecker('restarts', 'pbft'), /^log\/pbft-/);
});

it('the checkers catch an agent that treats an unreadable record as a dead process', ({ mock }) => {
  mock.method(
    QemuRunDirectories.prototype,
    'recover',
    function (this: QemuRunDirectories, { socketPath }: GuestReference) {
      return this.find(socketPath);
    },
  );
  assert.match(firstChecker('damagedRecords'), /^(host\/gone-first|one-runner)$/);
});

it('the checkers catch a snapshot that is reported only when the VM stops', ({ mock }) => {
  mock.method(VmRunReporter.prototype, 'poll', () => {});
  assert.equal(firstChecker('sharedDisk', 'monitor'), 'host/reports-images');
});

it('the checkers catch a VM start that overlooks an unrecorded overlay', ({ mock }) => {
  mock.method(HostStorage.prototype, 'findNewerOverlay', () => null);
  assert.equal(firstChecker('sharedDisk', 'monitor'), 'last-write');
});

for (const state of ['left', 'arriving']) {
  it(`the checkers catch an image that lacks its "${state}" marker, although the log knows the current image`, ({
    mock,
  }) => {
    // The staged records are spared, or `core/marks-follow-the-image` would find it first.
    loseRecords(mock, (record) => record.state === state && record.migrationId !== 'staged');
    assert.equal(firstChecker('localDisk', 'migrations'), 'host/marks-images');
  });
}

it('the checkers catch a disk image that stays marked as stale after its migration is aborted', ({
  mock,
}) => {
  const onRun = ({ site }: OperationsRun): void => {
    const op = new Operator(site, 'test');
    function* script(): Script {
      while (site.isCalm) yield* op.sleep(0.2);
      site.isCalm = true;
      const vm = site.vms.find(({ name }) => name === 'files') ?? assert.fail();
      yield* abortAfterMarks(op, vm, op.hostOf('files') ?? assert.fail());
    }
    perform(site.world, script(), () => {});
  };
  const scenario = {
    ...operationsScenario({ features: ['localDisk'], onRun }),
    progressed: () => true,
  };
  const idle = { plan: calmPlan, workload: { clients: 0 }, timing: { chaosUs: 18_000_000 } };
  const run = () => simulate(scenario, { seed: 1, hosts: 3, ...idle });
  const { violation, sometimes } = run();
  assert.deepEqual([violation, sometimes['a migration was aborted after its marks']], [null, 1]);
  loseRecords(mock, ({ state, migrationId }) => state === 'here' && migrationId !== 'staged');
  assert.match(run().violation?.message ?? '', /which is marked stale/);
});
