/** Only the kernel's answer proves that a process is gone. */

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import fs, { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, mock, test } from 'node:test';
import { listRecordFiles, readRecordFile } from '../../src/hypervisors/host/record-file.ts';
import { REAL_RECORD_FILES } from '../../src/hypervisors/host/records.ts';
import { openDomainRecords } from '../../src/hypervisors/libvirt/domain-records.ts';
import { activeDomains, findQemu } from '../../src/hypervisors/libvirt/real/running-domains.ts';
import { openSnapshotStore } from '../../src/hypervisors/libvirt/real/snapshots.ts';
import {
  allThreadsStopped,
  freeze,
  identifyProcess,
  readStartTicks,
  thaw,
} from '../../src/hypervisors/process/control.ts';
import { commandLine, descriptorLinks, openFdPathsOf } from '../../src/hypervisors/process/find.ts';
import { refuseStaleImagesInArgs } from '../../src/hypervisors/qemu/disks/images/stale.ts';
import { qemuGuest } from '../../src/hypervisors/qemu/driver/handle.ts';
import { qemuHypervisor } from '../../src/hypervisors/qemu/driver/qemu-guest.ts';
import { memoryBackendOption } from '../../src/hypervisors/qemu/launch/plugged-memory.ts';
import { RunDirectoryRecords } from '../../src/hypervisors/qemu/run-directory.ts';
import { killRunProcesses } from '../../src/hypervisors/qemu/startup/managed.ts';
import { TpmState } from '../../src/hypervisors/qemu/tpm/state.ts';
import { nullIfAbsentOrDenied } from '../../src/hypervisors/storage/failed-reads.ts';
import { inspectImage } from '../../src/hypervisors/storage/image-files.ts';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import { effectiveIdsOf } from '../../src/hypervisors/vmm/host/account.ts';
import type { Qmp } from '../../src/hypervisors/vmm/qmp.ts';
import { makeRunDirectory } from '../../src/hypervisors/vmm/run-directory.ts';
import { fetchDemoQemu } from '../../src/lab/linux-guest.ts';
import { isOrphan } from '../../src/protocols/qemu/destination/orphans.ts';
import { AssertionError } from '../../src/util/assert.ts';
import { DwcpError } from '../../src/util/errors.ts';
import { toDwcpError, toPromise } from '../../src/util/promised.ts';
import { writeImageRecord } from '../disks/images.ts';
import { until } from '../util/until.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-unknown-'));
after(() => rmSync(dataDir, { recursive: true }));
const living = { pid: process.pid, startTicks: readStartTicks(process.pid) ?? 0 };

test('reading a record file distinguishes present, absent and unreadable', () => {
  writeFileSync(join(dataDir, 'whole'), '1');
  writeFileSync(join(dataDir, 'truncated'), '');
  mkdirSync(join(dataDir, 'directory'));
  const types = ['whole', 'missing', 'truncated', 'directory'].map(
    (name) => readRecordFile(REAL_RECORD_FILES, join(dataDir, name), JSON.parse).type,
  );
  assert.deepEqual(types, ['present', 'absent', 'unreadable', 'unreadable']);
  assert.deepEqual(listRecordFiles(REAL_RECORD_FILES, join(dataDir, 'missing')), []);
});

test('a QEMU with a missing or damaged record is reported gone only if its process has exited', async () => {
  const runDirectory = makeRunDirectory(dataDir);
  const reference = { kind: 'qemu', name: 'db', socketPath: join(runDirectory, 'qmp') } as const;
  const adopt = (id: typeof living) =>
    toPromise((done) => qemuHypervisor({ dataDir }).adopt({ ...reference, ...id }, done));
  await assert.rejects(adopt(living), /is alive/);
  writeFileSync(join(runDirectory, 'guest.json'), '');
  await assert.rejects(adopt(living), /is alive/);
  assert.equal(await adopt({ ...living, startTicks: living.startTicks - 1 }), null);
});

test('an agent that is out of file descriptors does not report a live process as dead', () => {
  const program = `
    import { openSync, writeSync } from 'node:fs';
    import { isAlive } from '${new URL('../../src/hypervisors/process/control.js', import.meta.url)}';
    try { for (;;) openSync('/dev/null'); } catch {}
    writeSync(1, String(isAlive(${JSON.stringify(living)})));`;
  const limited = ['-c', 'ulimit -n 64; exec "$0" --input-type=module -e "$1"'];
  assert.equal(String(execFileSync('sh', [...limited, process.execPath, program])), 'true');
});

test('an I/O error while reading an image, a domain or a process is thrown, not reported as missing', async (t) => {
  const fail = (): never => {
    throw Object.assign(new Error(), { code: 'EIO' });
  };
  const [image, socket] = [join(dataDir, 'disk.raw'), join(dataDir, 'libvirt-sock')];
  assert.deepEqual([await inspectImage(image), findQemu(socket, 'db')], [null, null]);
  t.mock.method(storage, 'stat', async () => fail());
  t.mock.method(fs, 'readFileSync', fail);
  syncBuiltinESMExports();
  try {
    await assert.rejects(() => inspectImage(image), { errno: 'EIO' });
    assert.throws(() => findQemu(socket, 'db'), { errno: 'EIO' });
    assert.throws(() => readStartTicks(process.pid), /cannot tell/);
  } finally {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  }
});

test('a QEMU with a damaged record counts as an orphan only if it was never recorded as a managed VM', () => {
  const run = new RunDirectoryRecords(makeRunDirectory(dataDir));
  writeFileSync(join(run.directory, 'guest.json'), '');
  const isKilled = (...recorded: string[]) => isOrphan(run.describe('/qmp'), new Set(recorded));
  assert.deepEqual([isKilled(), isKilled('/qmp')], [true, false]);
  run.markManaged();
  assert.equal(isKilled(), false);
});

test("an agent keeps a domain's record in memory when its file is damaged, and a restarted agent reports the damage", () => {
  const records = openDomainRecords(REAL_RECORD_FILES, dataDir);
  const record = { name: 'db', uuid: 'u', sharedDisks: ['/a'] };
  records.write(record);
  writeFileSync(join(dataDir, 'db.json'), 'null');
  assert.deepEqual(records.read('db'), record);
  assert.match(String(openDomainRecords(REAL_RECORD_FILES, dataDir).readErrorOf('db')), /damaged/);
});

test('a TypeError or failed assertion is never reported as a failure of the VM', () => {
  assert.equal(toDwcpError(new TypeError('x is undefined')).code, 'ERR_DWCP_INTERNAL');
  assert.throws(() => toDwcpError(new AssertionError('no')), AssertionError);
});

for (const [signal, isCrash] of [
  ['SIGKILL', true],
  ['SIGTERM', false],
] as const) {
  test(`a QEMU that exits on ${signal} causes ${isCrash ? 'a' : 'no'} crash to be reported`, async () => {
    const args =
      '-machine pc -accel tcg,tb-size=8 -m 32M -nic none -display none -vga none -S'.split(' ');
    const guest = await qemuGuest({ name: signal, qemu: await fetchDemoQemu(), args }).open({
      dataDir,
    });
    process.kill(guest.reference.pid, signal);
    await new Promise((resolve) => guest.onExit(resolve));
    assert.equal(await toPromise((done) => guest.vmm?.hasCrashed(done)), isCrash);
    await toPromise((done) => guest.kill(done));
  });
}

/** Runs `check` while this operation fails, in `node:fs` and on a VM's storage. */
async function whileFailing(
  name: 'stat' | 'readFile' | 'readdir' | 'readlink',
  code: string,
  check: () => unknown,
): Promise<void> {
  const failing =
    (real: (path: string, ...rest: never[]) => unknown) =>
    (path: string, ...rest: never[]) => {
      // Records stay readable.
      if (path.startsWith(join(dataDir, 'disks'))) return real(path, ...rest);
      throw Object.assign(new Error(code), { code });
    };
  mock.method(fs, `${name}Sync`, failing(fs[`${name}Sync`]));
  const failingCall = failing(storage[name]);
  mock.method(storage, name, async (path: string) => failingCall(path));
  if (name === 'stat') mock.method(storage, 'identify', async (path: string) => failingCall(path));
  syncBuiltinESMExports();
  try {
    await check();
  } finally {
    mock.restoreAll();
    syncBuiltinESMExports();
  }
}

test('ENOENT is treated as "does not exist", while an I/O error or a bug is thrown', () => {
  const error = (code: string) => Object.assign(new Error(code), { code });
  assert.equal(nullIfAbsentOrDenied(error('ENOENT')), null);
  assert.throws(() => nullIfAbsentOrDenied(error('EREMOTEIO')), { errno: 'EREMOTEIO' });
  assert.throws(() => nullIfAbsentOrDenied(new TypeError('x')), { code: 'ERR_DWCP_INTERNAL' });
});

test('a failure to read a process from /proc is thrown, not treated as an exit or as having no open files', async () => {
  const runDirectory = makeRunDirectory(dataDir);
  const errno = 'EMFILE';
  await whileFailing('readFile', errno, async () => {
    await assert.rejects(killRunProcesses(runDirectory), { errno });
    for (const inspect of [commandLine, effectiveIdsOf])
      assert.throws(() => inspect(process.pid), { errno });
  });
  await whileFailing('readdir', errno, () => {
    for (const inspect of [descriptorLinks, openFdPathsOf])
      assert.throws(() => inspect(process.pid), { errno });
  });
});

test('a failure to read a TPM state is thrown, not treated as an absent, unowned or unused state', async () => {
  const state = await TpmState.create(dataDir, '2.0');
  writeFileSync(state.file, 'keys');
  await state.makeCurrent('db', true);
  const errno = 'ESTALE';
  await whileFailing('stat', errno, () =>
    assert.rejects(() => TpmState.current(dataDir, ['2.0']), { errno }),
  );
  await whileFailing('readlink', errno, () => assert.rejects(state.removeIfUnused(), { errno }));
  await whileFailing('readFile', errno, () => assert.rejects(state.vm(), { errno }));
});

test('an outdated disk image is still refused at boot if its storage fails during the check', async () => {
  const file = join(dataDir, 'left.raw');
  writeFileSync(file, '');
  const image = { disk: 'vda', file, format: 'raw', sizeBytes: 0, writtenMs: 0 } as const;
  await writeImageRecord(dataDir, {
    ...image,
    vm: 'db',
    migrationId: 'm',
    epoch: 1,
    state: 'left',
  });
  const check = () => refuseStaleImagesInArgs(dataDir, 'db', ['-drive', `file=${file}`]);
  await assert.rejects(check, /out of date/);
  await whileFailing('stat', 'EIO', () => assert.rejects(check, { errno: 'EIO' }));
});

test('a running domain with a damaged status file causes an error, and is not reported as stopped', async (t) => {
  const [socket, directory] = [join(dataDir, 'libvirt-sock'), join(dataDir, 'qemu')];
  mkdirSync(directory, { recursive: true });
  writeFileSync(join(directory, 'web.xml'), '<domstatus');
  assert.deepEqual(await activeDomains(socket), []);
  const qemu = spawn('sleep', ['600'], { argv0: 'guest=web,' });
  t.after(() => qemu.kill());
  await until(() => commandLine(qemu.pid ?? 0)[0] === 'guest=web,', 'the process has its name');
  writeFileSync(join(directory, 'web.pid'), `${qemu.pid}`);
  await assert.rejects(activeDomains(socket), /cannot read .*web\.xml/);
});

test('a QMP timeout while reading a property is thrown, not treated as a missing property', async () => {
  const read = (code: 'ERR_DWCP_QMP' | 'ERR_DWCP_TIMEOUT') => {
    const qmp = { ask: () => Promise.reject(new DwcpError(code, 'no')) } as unknown as Qmp;
    return memoryBackendOption(qmp, 'ram', 'memory-backend-ram');
  };
  assert.equal((await read('ERR_DWCP_QMP')).name, 'object');
  await assert.rejects(read('ERR_DWCP_TIMEOUT'), { code: 'ERR_DWCP_TIMEOUT' });
});

test('a thaw that cannot read /proc is retried, unless the process has been frozen again meanwhile', async (t) => {
  const frozen = async () => {
    const child = spawn('sleep', ['600']);
    t.after(() => child.kill('SIGKILL'));
    const id = identifyProcess(child.pid ?? 0) ?? assert.fail();
    await toPromise<void>((done) => freeze(id, done));
    return id;
  };
  const [frozenAgain, thawed] = [await frozen(), await frozen()];
  await whileFailing('readFile', 'EMFILE', () => [frozenAgain, thawed].map(thaw));
  await toPromise<void>((done) => freeze(frozenAgain, done));
  await until(() => !allThreadsStopped(thawed), 'the thaw takes effect');
  assert.ok(allThreadsStopped(frozenAgain));
});

test('saved snapshot metadata is not reported as missing when its storage fails', async () => {
  const store = openSnapshotStore(dataDir);
  assert.equal(store.has('u'), false);
  await whileFailing('stat', 'EIO', () => assert.ok(store.has('u')));
});
