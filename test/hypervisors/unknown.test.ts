/** Only the kernel's answer proves that a process is gone. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import fs, { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { demoQemu } from '../../src/cli/demo/linux-guest.ts';
import { HOST_RECORDS } from '../../src/hypervisors/host-records.ts';
import { inspectImage } from '../../src/hypervisors/image-files.ts';
import { notesIn } from '../../src/hypervisors/libvirt/notes.ts';
import { findQemu } from '../../src/hypervisors/libvirt/real/running-domains.ts';
import { readStartTicks } from '../../src/hypervisors/process-fence.ts';
import { RunRecords } from '../../src/hypervisors/qemu/run-directory.ts';
import { qemuGuest, qemuHypervisor } from '../../src/hypervisors/qemu-guest.ts';
import { listRecordFiles, readRecordFile } from '../../src/hypervisors/record-file.ts';
import { makeRunDirectory } from '../../src/hypervisors/vmm/run-directory.ts';
import { isOrphan } from '../../src/protocols/qemu/destination/orphans.ts';
import { AssertionError } from '../../src/util/assert.ts';
import { guestError, promised } from '../../src/util/promised.ts';

const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-unknown-'));
after(() => rmSync(dataDir, { recursive: true }));
const living = { pid: process.pid, startTicks: readStartTicks(process.pid) ?? 0 };

test('a record is present, absent or unreadable', () => {
  writeFileSync(join(dataDir, 'whole'), '1');
  writeFileSync(join(dataDir, 'truncated'), '');
  mkdirSync(join(dataDir, 'directory'));
  const types = ['whole', 'missing', 'truncated', 'directory'].map(
    (name) => readRecordFile(HOST_RECORDS, join(dataDir, name), JSON.parse).type,
  );
  assert.deepEqual(types, ['present', 'absent', 'unreadable', 'unreadable']);
  assert.deepEqual(listRecordFiles(HOST_RECORDS, join(dataDir, 'missing')), []);
});

test('a QEMU with a missing or damaged record is gone only once its process is', async () => {
  const runDirectory = makeRunDirectory(dataDir);
  const reference = { kind: 'qemu', name: 'db', socketPath: join(runDirectory, 'qmp') } as const;
  const adopt = (id: typeof living) =>
    promised((done) => qemuHypervisor({ dataDir }).adopt({ ...reference, ...id }, done));
  await assert.rejects(adopt(living), /is alive/);
  writeFileSync(join(runDirectory, 'guest.json'), '');
  await assert.rejects(adopt(living), /is alive/);
  assert.equal(await adopt({ ...living, startTicks: living.startTicks - 1 }), null);
});

test('an agent without a free descriptor does not take a process for gone', () => {
  const program = `
    import { openSync, writeSync } from 'node:fs';
    import { isAlive } from '${new URL('../../src/hypervisors/process-fence.js', import.meta.url)}';
    try { for (;;) openSync('/dev/null'); } catch {}
    writeSync(1, String(isAlive(${JSON.stringify(living)})));`;
  const limited = ['-c', 'ulimit -n 64; exec "$0" --input-type=module -e "$1"'];
  assert.equal(String(execFileSync('sh', [...limited, process.execPath, program])), 'true');
});

test('an image, a domain or a process that cannot be read is not taken for missing', (t) => {
  const fail = () => {
    throw Object.assign(new Error(), { code: 'EIO' });
  };
  const [image, socket] = [join(dataDir, 'disk.raw'), join(dataDir, 'libvirt-sock')];
  assert.deepEqual([inspectImage(image), findQemu(socket, 'db')], [null, null]);
  t.mock.method(fs, 'statSync', fail);
  t.mock.method(fs, 'readFileSync', fail);
  syncBuiltinESMExports();
  try {
    assert.throws(() => inspectImage(image), { errno: 'EIO' });
    assert.throws(() => findQemu(socket, 'db'), { errno: 'EIO' });
    assert.throws(() => readStartTicks(process.pid), /cannot tell/);
  } finally {
    t.mock.restoreAll();
    syncBuiltinESMExports();
  }
});

test('a QEMU with a damaged record is an orphan only if it never became a VM', () => {
  const run = new RunRecords(makeRunDirectory(dataDir));
  writeFileSync(join(run.directory, 'guest.json'), '');
  const isKilled = (...recorded: string[]) => isOrphan(run.describe('/qmp'), new Set(recorded));
  assert.deepEqual([isKilled(), isKilled('/qmp')], [true, false]);
  run.protect();
  assert.equal(isKilled(), false);
});

test("an agent keeps a domain's note when its file is damaged, and the next agent knows that it lacks it", () => {
  const notes = notesIn(HOST_RECORDS, dataDir);
  const note = { name: 'db', uuid: 'u', sharedDisks: ['/a'] };
  notes.write(note);
  writeFileSync(join(dataDir, 'db.json'), 'null');
  assert.deepEqual(notes.read('db'), note);
  assert.match(String(notesIn(HOST_RECORDS, dataDir).problemWith('db')), /damaged/);
});

test("a bug is never reported as a VM's failure", () => {
  assert.equal(guestError(new TypeError('x is undefined')).code, 'ERR_DWCP_INTERNAL');
  assert.throws(() => guestError(new AssertionError('no')), AssertionError);
});

for (const [signal, isCrash] of [
  ['SIGKILL', true],
  ['SIGTERM', false],
] as const) {
  test(`the exit of a QEMU on ${signal} is ${isCrash ? 'a' : 'no'} crash`, async () => {
    const args =
      '-machine pc -accel tcg,tb-size=8 -m 32M -nic none -display none -vga none -S'.split(' ');
    const guest = await qemuGuest({ name: signal, qemu: await demoQemu(), args }).open({ dataDir });
    process.kill(guest.reference.pid, signal);
    await new Promise((resolve) => guest.onExit(resolve));
    assert.equal(await promised((done) => guest.hasCrashed?.(done)), isCrash);
    await promised((done) => guest.kill(done));
  });
}
