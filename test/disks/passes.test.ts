/** The disk of a real QEMU goes over a real link into images of both formats, without agents. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import {
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, before, test } from 'node:test';
import { awaitDecision } from '../../src/hypervisors/vmm/disks/real-images.ts';
import { launchQemu, openQmp, type RunningQemu } from '../../src/hypervisors/vmm/launch.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import type { TargetImageContent } from '../../src/ports/vmm/disk-parameters.ts';
import { verifySharedDisk } from '../../src/protocols/vmm/disks/targets.ts';
import { toPromise } from '../../src/util/promised.ts';
import { kill } from '../hypervisors/kill.ts';
import { type Pair, pairUp } from '../transports/bulk-pair.ts';
import { until } from '../util/until.ts';
import { type Copy, CopySource } from './copying.ts';
import { asGuest, contentOf, copiedDisk, MIB, makeQcow2, testQemu } from './images.ts';

/** Not a multiple of the page size. */
const DISK_BYTES = 12 * MIB + 1536;
const FILES = randomBytes(MIB);
const directory = mkdtempSync(join(tmpdir(), 'dwcp-passes-'));
const source = join(directory, 'source.raw');
let running: RunningQemu;
let qmp: Qmp;
let vm: CopySource;
let pair: Pair;
let migrationCount = 0;

before(async () => {
  writeFileSync(source, FILES);
  truncateSync(source, DISK_BYTES);
  const args = [
    ...['-M', 'q35,accel=tcg', '-m', '32M', '-nodefaults', '-display', 'none', '-S'],
    ...['-blockdev', `raw,node-name=disk0,discard=unmap,file.driver=file,file.filename=${source}`],
    ...['-device', 'virtio-blk-pci,drive=disk0,id=vda'],
    ...['-drive', `if=virtio,id=vdb,file=${await makeQcow2(join(directory, 'vdb'), MIB)}`],
  ];
  running = await launchQemu(testQemu(), args, directory);
  qmp = await openQmp({ path: running.qmpPath, onEvent: () => {}, onClose: () => {} });
  vm = new CopySource(qmp, directory);
  pair = await pairUp({ streams: 2 });
  pair.source.setCodecPolicy({ kind: 'fixed', codec: 'lz4', level: 1 });
});

after(async () => {
  pair.close();
  qmp.close();
  await kill(running.process);
  rmSync(directory, { recursive: true, force: true });
});

const write = (command: string): Promise<void> => asGuest(qmp, 'vda', command);

/** Runs the first pass, `meanwhile`, and a final pass. Returns the number of pages sent. */
async function migrate(
  format: string,
  holds: TargetImageContent,
  meanwhile = async (_: Copy) => {},
  beforeSurvey = async () => {},
): Promise<number> {
  const disk = copiedDisk({ format, sizeBytes: DISK_BYTES });
  const file = join(directory, `target.${format}`);
  if (holds === 'zeros') writeFileSync(file, '');
  if (holds === 'zeros' && format === 'raw') truncateSync(file, DISK_BYTES);
  migrationCount += 1;
  const copy = await vm.open(pair, { disk, file, holds });
  try {
    await Promise.all([copy.run('firstPass'), beforeSurvey().then(copy.survey)]);
    await meanwhile(copy);
    await copy.run('pass');
  } finally {
    await copy.close();
  }
  await qmp.ask('blockdev-add', {
    driver: format,
    'node-name': 'copy',
    file: { driver: 'file', filename: file },
  });
  const content = await contentOf(qmp, 'copy', join(directory, 'look'));
  await qmp.ask('blockdev-del', { 'node-name': 'copy' });
  assert.ok(content.equals(readFileSync(source)), 'the target holds what the source does');
  return copy.sender.reader.sentPages;
}

for (const format of ['raw', 'qcow2']) {
  test(`a disk is copied to a sparse ${format} image, including writes and discards made during the copy`, async () => {
    await write('write -P 7 2M 128k');
    await migrate(format, 'zeros', async (copy) => {
      await write(`write -P ${migrationCount} ${DISK_BYTES - 512} 512`);
      await write('discard 2M 68k');
      await copy.run('measure');
      assert.ok(copy.sender.remainingBytes > 68 * 1024);
    });
    assert.ok(statSync(join(directory, `target.${format}`)).blocks * 512 < 3 * MIB);
  });

  test(`comparing an existing ${format} image sends only the pages that differ, including holes`, async () => {
    await write(`write -P ${migrationCount} 9M 4k`);
    await write('write -z -u 2168k 8k');
    assert.equal(await migrate(format, 'unknown'), 3);
  });

  test(`a write is copied although the source hashed its block before the survey of a ${format} image came`, async () => {
    const sentPages = await migrate(format, 'unknown', undefined, async () => {
      await until(async () => (await qmp.ask<unknown[]>('query-block-exports')).length > 0);
      await write(`write -P ${migrationCount} 9M 4k`);
    });
    assert.ok(sentPages > 0);
  });
}

test('migrating back sends only the blocks written since the disk arrived, even after another copy attempt', async () => {
  await vm.addHomeBitmap(copiedDisk({ sizeBytes: DISK_BYTES }), 2);
  await write('write -P 9 5M 4k');
  await migrate('raw', 'unknown');
  await write('write -P 9 6M 4k');
  assert.equal(await migrate('qcow2', 'departure'), 2);
  assert.equal(
    (await find({ disks: 'copy' })).copied.find(({ name }) => name === 'vda')?.recordedEpoch,
    2,
  );
});

test('a disk write after the final pass is detected before the VM is frozen for switchover', async () => {
  const written = async (copy: Copy): Promise<void> => {
    await write('write -P 3 7M 4k');
    await copy.run('checkAllSent');
  };
  await assert.rejects(migrate('qcow2', 'unknown', written), /written to after the VM was paused/);
});

test("a migration fails if the destination's existing copy of a read-only medium differs from the source's", async () => {
  await assert.rejects(migrate('raw', 'medium'), /differs between the two hosts/);
});

const find: CopySource['find'] = (...args) => vm.find(...args);

test('a per-disk choice overrides the disk policy, and a disk declared shared is never copied', async () => {
  const names = async (...args: Parameters<typeof find>) =>
    (await find(...args)).copied.map(({ name }) => name).sort();
  assert.deepEqual(await names({}), []);
  assert.deepEqual(await names({ disks: 'copy' }), ['vda', 'vdb']);
  assert.deepEqual(await names({ disks: 'copy' }, [source]), ['vdb']);
  assert.deepEqual(await names({ disks: 'auto', diskChoices: { vda: 'copy', vdb: 'shared' } }), [
    'vda',
  ]);
  await assert.rejects(find({ diskChoices: { vda: 'copy' } }, [source]), /is declared shared/);
  await assert.rejects(find({ diskChoices: { vdc: 'copy' } }), {
    code: 'ERR_DWCP_USAGE',
    hint: /vda/,
  });
});

test('a disk with an internal snapshot is refused with an error that names the snapshot', async () => {
  await qmp.ask('blockdev-snapshot-internal-sync', { device: 'vdb', name: 'monday' });
  await assert.rejects(find({ disks: 'copy' }), /"vdb" cannot be copied.*"monday"/);
});

test("a file counts as shared only if it has the source's inode and the lock of the source QEMU", async () => {
  const inodeOf = (file: string): string => String(statSync(file, { bigint: true }).ino);
  const replica = join(directory, 'target.raw');
  const verify = (file: string, inode: string) =>
    awaitDecision(vm.host, ({ files }) => verifySharedDisk({ file, inode }, files));
  await verify(source, inodeOf(source));
  await assert.rejects(verify(source, inodeOf(replica)), /does not see/);
  await assert.rejects(verify(replica, inodeOf(replica)), /does not see/);
});

/** As a power cut during a copy does. */
async function leaveStaleSocket() {
  const { socketPath } = vm.processDisks;
  await toPromise<void>((done) => vm.disks.startNbdServer(done));
  renameSync(socketPath, `${socketPath}.kept`);
  await qmp.ask('nbd-server-stop');
  renameSync(`${socketPath}.kept`, socketPath);
}

test("a stale NBD socket does not make cleanup end another program's backup", async () => {
  await leaveStaleSocket();
  const addr = { type: 'unix', data: { path: join(directory, 'theirs') } };
  await qmp.ask('nbd-server-start', { addr });
  await qmp.ask('block-export-add', { type: 'nbd', id: 'nightly', 'node-name': 'disk0' });
  await toPromise<void>((done) => vm.disks.removeLeftovers(done));
  assert.match(JSON.stringify(await qmp.ask('query-block-exports')), /"nightly"/);
  await qmp.ask('nbd-server-stop');
});

test('a disk is copied despite a stale NBD socket', async () => {
  await leaveStaleSocket();
  await toPromise<void>((done) => vm.disks.removeLeftovers(done));
  assert.ok((await migrate('raw', 'zeros')) > 0);
});

test("cleanup removes the copy's dirty bitmaps, and leaves another program's NBD export in place", async () => {
  await toPromise<void>((done) => vm.disks.stopNbdServer(done));
  assert.doesNotMatch(JSON.stringify(await qmp.ask('query-named-block-nodes')), /"dwcp-pass/);
  await qmp.ask('nbd-server-start', {
    addr: { type: 'unix', data: { path: join(directory, 'theirs') } },
  });
  await qmp.ask('block-export-add', { type: 'nbd', id: 'backup', 'node-name': 'disk0' });
  await toPromise<void>((done) => vm.disks.stopNbdServer(done));
  await assert.rejects(
    toPromise<void>((done) => vm.disks.startNbdServer(done)),
    /export "backup"/,
  );
});
