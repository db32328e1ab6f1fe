/** Plants disk faults in the `migration` scenario and checks how the checkers react. */
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { SimImage } from '../../sim/hypervisor/disk/image.ts';
import { SimDiskWriter } from '../../sim/hypervisor/disk/writer.ts';
import { simulate } from '../../sim/index.ts';
import { migrationScenario } from '../../sim/scenarios/migration.ts';
import { DiskSender } from '../../src/hypervisors/vmm/disks/disk-sender.ts';
import { ImageRecords } from '../../src/hypervisors/vmm/disks/images/records.ts';
import { DwcpError, failed } from '../../src/util/errors.ts';
import { assertFound, planted } from '../sim/planted.ts';
import { loseRecords } from './planted-records.ts';

const small = { timing: { chaosUs: 4_000_000 }, workload: { operations: 100 } };
const run = (seed: number) => simulate(migrationScenario({ hasDisk: true }), { seed, ...small });
const finds = (pattern: RegExp) => () =>
  assertFound({ checker: 'guest-writes', pattern, seeds: 20, run });

test('the checker detects a lost write when the final disk pass is skipped', () => {
  const { run: real } = DiskSender.prototype;
  const skipping: DiskSender['run'] = function (this: DiskSender, task, done) {
    real.call(this, task === 'lastPass' || task === 'checkAllSent' ? 'measure' : task, done);
  };
  planted(DiskSender.prototype, 'run', () => skipping, finds(/lost a write/));
});

test('the checker detects a target image that is not flushed before the commit', () => {
  planted(SimImage.prototype, 'flush', () => () => {}, finds(/not flushed/));
});

test('the checker detects a disk writer that is still open after the commit', () => {
  const { flush } = SimDiskWriter.prototype;
  planted(SimDiskWriter.prototype, 'close', () => flush, finds(/still has a writer/));
});

test('the checker detects a source image that is not marked stale after the VM has left', ({
  mock,
}) => {
  loseRecords(mock, ({ state }) => state === 'left');
  assertFound({ checker: 'image-records', pattern: /not marked/, seeds: 20, run });
});

test('a stale mark that could not be cleared after an abort, because the disk was full, is cleared later', ({
  mock,
}) => {
  const { write, writeAll } = ImageRecords.prototype;
  let isFull = false;
  let refusedRevocations = 0;
  // Fail every write of a `left` record after it is stored, and also the write that would revoke
  // it.
  const filling: typeof writeAll = function (this: ImageRecords, records, done) {
    if (records[0]?.state !== 'left') return writeAll.call(this, records, done);
    return writeAll.call(this, records, () => {
      isFull = true;
      done(failed(new DwcpError('ERR_DWCP_STORAGE', 'ENOSPC')));
    });
  };
  const refusing: typeof write = function (this: ImageRecords, record) {
    if (!isFull || record.state !== 'here') return write.call(this, record);
    isFull = false;
    refusedRevocations += 1;
    throw new Error('ENOSPC');
  };
  mock.method(ImageRecords.prototype, 'writeAll', filling);
  mock.method(ImageRecords.prototype, 'write', refusing);
  for (let seed = 1; seed <= 20 && refusedRevocations < 3; seed += 1)
    assert.equal(run(seed).violation, null);
  assert.ok(refusedRevocations >= 3);
});
