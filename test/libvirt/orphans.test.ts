/** The clean-up after an arrival whose note was unreadable when the agent started. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimRecordFiles } from '../../sim/hypervisor/record-files.ts';
import { calmPlan } from '../../sim/world/fault-plan.ts';
import { World } from '../../sim/world/world.ts';
import { openDomainRecords } from '../../src/hypervisors/libvirt/domain-records.ts';
import { DomainOrphans } from '../../src/hypervisors/libvirt/orphans.ts';
import type { ProcessId } from '../../src/ports/libvirt/daemon.ts';
import type { LibvirtDriverHost } from '../../src/ports/libvirt/host.ts';
import { type Completion, DwcpError, succeeded } from '../../src/util/errors.ts';

const processOf = (pid: number): ProcessId => ({ pid, startTicks: 0 });
const incoming = { definition: '', isFinishing: false };
const RECORD = { name: 'db', uuid: 'u', pid: 1, keeper: processOf(2), incoming };

/** The first review has failed, because /proc was unreadable. */
function afterFailedReview() {
  const world = new World({ seed: 1, plan: calmPlan, hosts: ['a'], clients: [] });
  const files = new SimRecordFiles();
  const records = openDomainRecords(files, '/domains');
  records.write(RECORD);
  files.failing.add('/domains/db.json');
  assert.deepEqual(records.all(), []);
  files.failing.clear();
  const killed: number[] = [];
  let qemu: ProcessId | null | 'unknown' = 'unknown';
  const host = {
    records,
    clock: world.hostAt(0).clock,
    snapshots: { remove: () => {} },
    daemon: { connect: () => {} },
    findQemu: () => {
      if (qemu === 'unknown') throw new DwcpError('ERR_DWCP_STORAGE', 'cannot read /proc');
      return qemu;
    },
    process: ({ pid }: ProcessId) => ({
      isAlive: () => true,
      isFrozen: () => true,
      hasPendingSigterm: () => true,
      holdMonitor: () => null,
      kill: (done: Completion<void>) => {
        killed.push(pid);
        done(succeeded(undefined));
      },
    }),
  };
  const orphans = new DomainOrphans(host as unknown as LibvirtDriverHost);
  /** Returns the pids that were killed. */
  const review = (found: typeof qemu): readonly number[] => {
    qemu = found;
    orphans.review();
    world.run(world.nowUs + 1_000_000);
    return killed;
  };
  review('unknown');
  return { records, review };
}

test('a failed clean-up of an orphaned incoming domain is retried', () => {
  const { records, review } = afterFailedReview();
  assert.deepEqual(review(null), [RECORD.keeper.pid]);
  assert.equal(records.read('db'), null);
});

test('a retried clean-up does not kill a newer incoming migration of the same domain', () => {
  const { records, review } = afterFailedReview();
  records.write({ ...RECORD, pid: undefined, keeper: processOf(3) });
  assert.deepEqual(review(null), []);
});

test('a retried clean-up does not kill a QEMU that was started after the first attempt', () => {
  const { review } = afterFailedReview();
  assert.deepEqual(review(processOf(4)), []);
});
