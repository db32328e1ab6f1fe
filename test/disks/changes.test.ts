/** What a move makes of a real QEMU's disk that changes: by writes, by snapshots, and by a stopped bitmap. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, type TestContext, test } from 'node:test';
import { recordSinceArrival } from '../../src/hypervisors/qemu/disks/dirty-bitmaps.ts';
import { DiskReceiver } from '../../src/hypervisors/qemu/disks/disk-receiver.ts';
import { DiskSender } from '../../src/hypervisors/qemu/disks/disk-sender.ts';
import { startDiskServer } from '../../src/hypervisors/qemu/disks/disk-server.ts';
import type { CopiedDisk } from '../../src/hypervisors/qemu/disks/disk-terms.ts';
import { findDisks } from '../../src/hypervisors/qemu/disks/find-disks.ts';
import { openTarget } from '../../src/hypervisors/qemu/disks/images/open-image.ts';
import {
  OutgoingWithDisks,
  type OutgoingWithDisksParts,
} from '../../src/hypervisors/qemu/disks/outgoing.ts';
import { laneOf } from '../../src/hypervisors/qemu/disks/page-batches.ts';
import { readDrives } from '../../src/hypervisors/qemu/inventory.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/qemu/launch.ts';
import type { Qmp } from '../../src/hypervisors/qemu/qmp.ts';
import type { IncomingOptions, RoundReport } from '../../src/ports/hypervisor.ts';
import type { Completion } from '../../src/util/errors.ts';
import { complete, promised } from '../../src/util/promised.ts';
import { kill } from '../hypervisors/waiting.ts';
import { DIGEST_KEY, pairUp } from '../transports/bulk-pair.ts';
import { asGuest, MIB, makeQcow2, testQemu } from './images.ts';

const MEMORY_LEFT: RoundReport = {
  sentPages: 5,
  remainingBytes: 1000,
  elapsedUs: 1,
  stopped: false,
};
let folder: string;
let running: RunningQemu;
let qmp: Qmp;

beforeEach(async () => {
  folder = mkdtempSync(join(tmpdir(), 'dwcp-changes-'));
  const file = await makeQcow2(join(folder, 'source.qcow2'), 4 * MIB);
  const args = [
    ...['-M', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none', '-S'],
    ...['-blockdev', `qcow2,node-name=disk0,file.driver=file,file.filename=${file}`],
    ...['-device', 'virtio-blk-pci,drive=disk0,id=vda'],
  ];
  running = await launchQemu(testQemu(), args, folder);
  qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
});

afterEach(async () => {
  qmp.close();
  await kill(running.process);
  rmSync(folder, { recursive: true, force: true });
});

async function findDisk(): Promise<CopiedDisk> {
  const { copied } = await findDisks(qmp, await readDrives(qmp, folder), new Set(), {
    disks: 'copy',
  });
  assert.ok(copied[0] !== undefined);
  return copied[0];
}

/** A sender of the disk, with a real link and a raw image behind it. */
async function openSender(t: TestContext): Promise<DiskSender> {
  const [disk, pair] = await Promise.all([findDisk(), pairUp({ streams: 1 })]);
  const file = join(folder, 'target.raw');
  writeFileSync(file, Buffer.alloc(disk.sizeBytes));
  const plain = { base: null, hasMedium: false, isOversized: false, record: null };
  const opened = await openTarget(
    { dataDir: folder, qemu: testQemu(), digestKey: DIGEST_KEY },
    { ...plain, disk: { ...disk, format: 'raw' }, file, holds: 'zeros' },
  );
  const name = { transferId: 1, epoch: 3, digestKey: DIGEST_KEY };
  const incoming: Partial<IncomingOptions> = { ...name, link: pair.target, onFailure: assert.fail };
  const receiver = new DiskReceiver(opened, 0, incoming as IncomingOptions);
  const socketPath = await startDiskServer(qmp, folder);
  const lane = laneOf({ ...name, link: pair.source }, 0);
  const sender = new DiskSender({ qmp, disk, offer: receiver.offer, socketPath, lane });
  t.after(async () => {
    sender.close();
    await receiver.close().finally(() => pair.close());
  });
  return sender;
}

/** The memory is a fake whose round lasts as long as `meanwhile`, and whose QEMU stands before its switch at once. */
async function openMove(t: TestContext) {
  const sender = await openSender(t);
  let meanwhile = async (): Promise<void> => {};
  let switches = 0;
  const report = (done: Completion<RoundReport>): void =>
    complete(() => meanwhile().then(() => MEMORY_LEFT), done);
  const ask: (command: string) => Promise<unknown> = async (command) => {
    if (command === 'query-migrate') return { status: 'pre-switchover' };
    if (command !== 'migrate-continue') return qmp.ask(command);
    switches += 1;
    return {};
  };
  const guest = {
    reference: { name: 'vm1' },
    description: { memoryBytes: 32 * MIB, pageBytes: 4096 },
    runDirectory: join(folder, 'qemu-guests', 'vm1'),
  };
  const memory = { round: report, stopAndCopy: report };
  const parts = { memory, guest, qmp: { ask }, senders: [sender], options: {} };
  const move = new OutgoingWithDisks(parts as unknown as OutgoingWithDisksParts);
  return {
    round: (during = async () => {}) => {
      meanwhile = during;
      return promised<RoundReport>((done) => move.round(done));
    },
    stopAndCopy: () => promised<RoundReport>((done) => move.stopAndCopy(done)),
    switches: () => switches,
  };
}

test('the home bitmap counts only while it records', async () => {
  await recordSinceArrival(qmp, await findDisk(), 2);
  assert.equal((await findDisk()).recordedEpoch, 2);
  await qmp.ask('block-dirty-bitmap-disable', { node: 'disk0', name: 'dwcp-home-2-vda' });
  assert.equal((await findDisk()).recordedEpoch, null);
});

test('the home bitmap counts only while its node is the active layer', async () => {
  await recordSinceArrival(qmp, await findDisk(), 2);
  assert.equal((await findDisk()).recordedEpoch, 2);
  await qmp.ask('blockdev-snapshot-sync', {
    'node-name': 'disk0',
    'snapshot-node-name': 'top',
    'snapshot-file': join(folder, 'top.qcow2'),
  });
  const { name, nodeName, recordedEpoch } = await findDisk();
  assert.deepEqual([name, nodeName, recordedEpoch], ['vda', 'top', null]);
});

test('a disk that was only written in mid-move lets QEMU switch', async (t) => {
  const move = await openMove(t);
  await move.round();
  await asGuest(qmp, 'vda', 'write -P 7 1M 8k');
  assert.equal((await move.stopAndCopy()).sentPages, MEMORY_LEFT.sentPages + 2);
  assert.equal(move.switches(), 1);
});

test('an internal snapshot taken in mid-move is refused before QEMU switches', async (t) => {
  const move = await openMove(t);
  await move.round();
  await qmp.ask('blockdev-snapshot-internal-sync', { device: 'disk0', name: 'monday' });
  await assert.rejects(move.stopAndCopy(), {
    code: 'ERR_DWCP_LOCAL_DISK',
    message: /"vda" cannot be copied.*"monday"/,
  });
  assert.equal(move.switches(), 0);
});

test("what remains after a round includes the disk's dirty bytes", async (t) => {
  const move = await openMove(t);
  // QMP answers in order, so the round's pass has found a clean bitmap before this write lands.
  const first = await move.round(async () => {
    await qmp.ask('query-status');
    await asGuest(qmp, 'vda', 'write -P 7 1M 64k');
  });
  assert.equal(first.remainingBytes, MEMORY_LEFT.remainingBytes + 64 * 1024);
  const { sentPages, remainingBytes } = await move.round();
  assert.deepEqual(
    [sentPages, remainingBytes],
    [MEMORY_LEFT.sentPages + 16, MEMORY_LEFT.remainingBytes],
  );
});
