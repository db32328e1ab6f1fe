/**
 * How a migration handles a real QEMU's disk that changes meanwhile through writes, snapshots or a
 * disabled bitmap.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, type TestContext, test } from 'node:test';
import {
  OutgoingWithDisks,
  type OutgoingWithDisksDependencies,
} from '../../src/hypervisors/vmm/disks/outgoing.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { RoundReport } from '../../src/ports/hypervisor.ts';
import type { CopiedDisk } from '../../src/ports/vmm/disk-parameters.ts';
import type { Completion } from '../../src/util/errors.ts';
import { completeFromPromise, toPromise } from '../../src/util/promised.ts';
import { kill } from '../hypervisors/kill.ts';
import { pairUp } from '../transports/bulk-pair.ts';
import { type Copy, CopySource } from './copying.ts';
import { asGuest, MIB, makeQcow2, testQemu } from './images.ts';

const MEMORY_LEFT: RoundReport = {
  sentPages: 5,
  remainingBytes: 1000,
  elapsedUs: 1,
  stopped: false,
};
let directory: string;
let running: RunningQemu;
let qmp: Qmp;
let vm: CopySource;

beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), 'dwcp-changes-'));
  const file = await makeQcow2(join(directory, 'source.qcow2'), 4 * MIB);
  const args = [
    ...['-M', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none', '-S'],
    ...['-blockdev', `qcow2,node-name=disk0,file.driver=file,file.filename=${file}`],
    ...['-device', 'virtio-blk-pci,drive=disk0,id=vda'],
  ];
  running = await launchQemu(testQemu(), args, directory);
  qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
  vm = new CopySource(qmp, directory);
});

afterEach(async () => {
  qmp.close();
  await kill(running.process);
  rmSync(directory, { recursive: true, force: true });
});

async function findDisk(): Promise<CopiedDisk> {
  const { copied } = await vm.find({ disks: 'copy' });
  assert.ok(copied[0] !== undefined);
  return copied[0];
}

/** A sender of the disk, with a real link and a raw image behind it. */
async function openSender(t: TestContext): Promise<Copy['sender']> {
  const [disk, pair] = await Promise.all([findDisk(), pairUp({ streams: 1 })]);
  const file = join(directory, 'target.raw');
  writeFileSync(file, Buffer.alloc(disk.sizeBytes));
  const copy = await vm.open(pair, { disk: { ...disk, format: 'raw' }, file, holds: 'zeros' });
  t.after(() => copy.close().finally(() => pair.close()));
  return copy.sender;
}

/**
 * Memory migration is faked: a round lasts as long as `meanwhile`, and QEMU is ready for switchover
 * at once.
 */
async function openMigration(t: TestContext) {
  const sender = await openSender(t);
  let meanwhile = async (): Promise<void> => {};
  let switches = 0;
  const report = (done: Completion<RoundReport>): void =>
    completeFromPromise(() => meanwhile().then(() => MEMORY_LEFT), done);
  const execute = (command: string, _: unknown, done: Completion<unknown>): void => {
    if (command === 'migrate-continue') switches += 1;
    completeFromPromise(async () => ({ status: 'pre-switchover' }), done);
  };
  const memory = { round: report, stopAndCopy: report };
  const listen = () => () => {};
  const process = { execute, onEvent: listen, onExit: listen };
  const dependencies = { ...vm, memory, process, senders: [sender], options: {} };
  const migration = new OutgoingWithDisks(dependencies as unknown as OutgoingWithDisksDependencies);
  return {
    round: (during = async () => {}) => {
      meanwhile = during;
      return toPromise<RoundReport>((done) => migration.round(done));
    },
    stopAndCopy: () => toPromise<RoundReport>((done) => migration.stopAndCopy(done)),
    switches: () => switches,
  };
}

test('the dirty bitmap that tracks writes since a disk migrated in is not used once it has been disabled', async () => {
  await vm.addHomeBitmap(await findDisk(), 2);
  assert.equal((await findDisk()).recordedEpoch, 2);
  await qmp.ask('block-dirty-bitmap-disable', { node: 'disk0', name: 'dwcp-home-2-vda' });
  assert.equal((await findDisk()).recordedEpoch, null);
});

test('the dirty bitmap that tracks writes since a disk migrated in is not used after an external snapshot', async () => {
  await vm.addHomeBitmap(await findDisk(), 2);
  assert.equal((await findDisk()).recordedEpoch, 2);
  await qmp.ask('blockdev-snapshot-sync', {
    'node-name': 'disk0',
    'snapshot-node-name': 'top',
    'snapshot-file': join(directory, 'top.qcow2'),
  });
  const { name, nodeName, recordedEpoch } = await findDisk();
  assert.deepEqual([name, nodeName, recordedEpoch], ['vda', 'top', null]);
});

test('ordinary disk writes during a migration are sent in the final pass, and QEMU switches over', async (t) => {
  const migration = await openMigration(t);
  await migration.round();
  await asGuest(qmp, 'vda', 'write -P 7 1M 8k');
  assert.equal((await migration.stopAndCopy()).sentPages, MEMORY_LEFT.sentPages + 2);
  assert.equal(migration.switches(), 1);
});

test('an internal snapshot taken during a migration fails the migration before QEMU switches over', async (t) => {
  const migration = await openMigration(t);
  await migration.round();
  await qmp.ask('blockdev-snapshot-internal-sync', { device: 'disk0', name: 'monday' });
  await assert.rejects(migration.stopAndCopy(), {
    code: 'ERR_DWCP_LOCAL_DISK',
    message: /"vda" cannot be copied.*"monday"/,
  });
  assert.equal(migration.switches(), 0);
});

test("the remaining bytes after a round include the disk's dirty bytes", async (t) => {
  const migration = await openMigration(t);
  // QMP answers in order, so the round's disk pass has seen a clean bitmap before this write
  // happens.
  const first = await migration.round(async () => {
    await qmp.ask('query-status');
    await asGuest(qmp, 'vda', 'write -P 7 1M 64k');
  });
  assert.equal(first.remainingBytes, MEMORY_LEFT.remainingBytes + 64 * 1024);
  const { sentPages, remainingBytes } = await migration.round();
  assert.deepEqual(
    [sentPages, remainingBytes],
    [MEMORY_LEFT.sentPages + 16, MEMORY_LEFT.remainingBytes],
  );
});
