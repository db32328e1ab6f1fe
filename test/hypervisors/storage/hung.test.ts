import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { requireMounts } from '../../../src/hypervisors/host/mounts.ts';
import { UsedMounts } from '../../../src/hypervisors/host/used-mounts.ts';
import {
  isInAllowedDirectory,
  requireDirectoryAvailable,
} from '../../../src/hypervisors/qemu/host-files/directories.ts';
import { TpmState } from '../../../src/hypervisors/qemu/tpm/state.ts';
import { fileIdentityOf } from '../../../src/hypervisors/storage/image-files.ts';
import { Storage } from '../../../src/hypervisors/storage/operations.ts';
import { isHang } from '../../../src/hypervisors/storage/storage.ts';
import { checkPathAllowed } from '../../../src/hypervisors/vmm/allowed-paths.ts';
import { findNewerOverlay } from '../../../src/hypervisors/vmm/disks/images/overlays.ts';
import { findUnmetHostNeeds } from '../../../src/hypervisors/vmm/host/needs.ts';
import { openQmp } from '../../../src/hypervisors/vmm/launch.ts';
import { ramParts } from '../../../src/hypervisors/vmm/ram-arguments.ts';
import { realVolumeHost } from '../../../src/hypervisors/vmm/volumes/host.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { hangMount } from '../../util/hung-mount.ts';
import { until } from '../../util/until.ts';

const LIMITS = { answerMs: 1_000, bulkMs: 1_000 };

function hungStorage(t: TestContext) {
  const healthy = fs.mkdtempSync(join(tmpdir(), 'dwcp-hung-'));
  const hung = join(healthy, 'server');
  const heal = hangMount(hung);
  t.after(() => {
    heal();
    fs.rmSync(healthy, { recursive: true });
  });
  return { healthy, hung, heal, disk: join(hung, 'disk') };
}

function storageThreadCount(): number {
  const nameOf = (id: string): string => {
    try {
      return fs.readFileSync(`/proc/self/task/${id}/comm`, 'utf8');
    } catch {
      return '';
    }
  };
  return fs.readdirSync('/proc/self/task').filter((id) => nameOf(id) === 'dwcp-storage\n').length;
}

const names = (path: string) => (error: unknown) => isHang(error) && error.message.includes(path);

test("a hang is a refusal that names the path, and takes neither libuv's pool nor a thread per call", async (t) => {
  const { healthy, hung, heal, disk } = hungStorage(t);
  const storage = new Storage(LIMITS);
  const disks = Array.from({ length: 100 }, (_, at) => `${disk}${at}`);
  const refusals = disks.map((path) => assert.rejects(storage.exists(path), names(path)));
  await writeFile(join(healthy, 'log'), 'entry', { flush: true });
  await Promise.all(refusals);
  await until(() => storageThreadCount() === 8, 'only the first calls have threads');
  assert.equal(String(await storage.readFile(join(healthy, 'log'))), 'entry');
  heal();
  await until(() => storageThreadCount() === 0, 'the calls end');
  assert.deepEqual([await storage.exists(hung), await storage.exists(disk)], [true, false]);
});

test('a hang behind a link blocks the mount that it leads to, and not the one with the link', async (t) => {
  const { healthy, hung, disk } = hungStorage(t);
  const storage = new Storage(LIMITS);
  fs.symlinkSync('server/disk', join(healthy, 'link'));
  await assert.rejects(storage.stat(join(healthy, 'link')), names(`the storage at ${hung}`));
  await assert.rejects(storage.statIfPresent(disk), names(disk));
  await assert.rejects(storage.remove(`/proc/../${disk}`), isHang);
  await until(() => storageThreadCount() === 1, 'no later call waits for that storage');
  assert.ok((await storage.lstat(join(healthy, 'link'))).isSymbolicLink());
});

test('creating a file may take longer than looking one up', async (t) => {
  const { heal, hung } = hungStorage(t);
  // The bare mount point lacks this directory, so a thread that gets there after `heal` fails too.
  const disk = join(hung, 'images', 'disk');
  const storage = new Storage({ ...LIMITS, answerMs: 50, bulkMs: 60_000 });
  const creation = assert.rejects(storage.createFile(disk, ''), (error) => !isHang(error));
  await assert.rejects(storage.stat(disk), isHang);
  heal();
  await creation;
});

test('a process ends by itself while one of its calls hangs', (t) => {
  const { disk } = hungStorage(t);
  const module = new URL('../../../src/hypervisors/storage/operations.js', import.meta.url);
  const program = `const { Storage } = await import('${module}');
    await new Storage({ answerMs: 50 }).stat('${disk}').catch(({ code }) => console.log(code));`;
  const args = ['--input-type=module', '--eval', program];
  const output = execFileSync(process.execPath, args, { timeout: 60_000, killSignal: 'SIGKILL' });
  assert.equal(String(output), 'ERR_DWCP_STORAGE\n');
});

test("no check of a VM's files takes hung storage for an absent file", async (t) => {
  const { healthy, hung, disk } = hungStorage(t);
  const policy = { vm: 'db', settingKey: '', directories: [hung], overrideHint: '' };
  const checks = [
    () => requireDirectoryAvailable('db', disk, {}),
    () => checkPathAllowed(disk, policy),
    () => fileIdentityOf(disk),
    () => TpmState.current(disk, ['2.0']),
    () => requireMounts('db', ['-serial', `file:${disk}`], new UsedMounts(healthy)),
    () => findNewerOverlay(disk, { declared: [], imageDirectories: [] }),
    () => openQmp({ path: disk, onEvent: () => {}, onClose: () => {} }),
    () => findUnmetHostNeeds([{ kind: 'file', path: disk, use: 'disc' }]),
    () => toPromise((done) => realVolumeHost().find(disk, done)),
  ];
  for (const check of checks) await assert.rejects(async () => check(), names(hung), String(check));
});

test('a hung allowed directory does not block a path in another', async (t) => {
  const { healthy, hung } = hungStorage(t);
  const logs = join(healthy, 'logs');
  assert.ok(await isInAllowedDirectory(join(logs, 'db.log'), { directories: [hung, logs] }));
});

test("the page size of a VM's RAM is found without asking hung storage, even behind a link", (t) => {
  const { healthy, disk } = hungStorage(t);
  fs.symlinkSync(disk, join(healthy, 'link'));
  for (const path of [disk, join(healthy, 'link')])
    assert.equal(ramParts(['-m', '1G', '-mem-path', path], null)[0]?.hugePageBytes, 0);
});
