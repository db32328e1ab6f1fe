/** The files that must survive a power loss are synced, in an order that never leaves one empty. */
import assert from 'node:assert/strict';
import fs from 'node:fs';
import { open } from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { markDirectoryAsOriginal } from '../../src/actors/assembly/directory-origin.ts';
import { storeBackup } from '../../src/cli/recovery/backup.ts';
import { writeUnitFile } from '../../src/cli/setup/agent-start.ts';
import { UsedMounts } from '../../src/hypervisors/host/used-mounts.ts';
import { keepDefinition } from '../../src/hypervisors/libvirt/real/keep-aside.ts';
import { openSnapshotStore } from '../../src/hypervisors/libvirt/real/snapshots.ts';
import type { Authority } from '../../src/identity/authority.ts';
import { saveAuthority, saveFile } from '../../src/identity/files.ts';
import { toPromise } from '../../src/util/promised.ts';

/** Replaces fsync by a list of what it was called on. The directory itself appears as `.`. */
async function recordSyncs(t: TestContext): Promise<{ directory: string; synced: string[] }> {
  const directory = fs.realpathSync(fs.mkdtempSync(join(tmpdir(), 'dwcp-durable-')));
  const synced: string[] = [];
  const record = (fd: number): void => {
    const path = fs.readlinkSync(`/dev/fd/${fd}`);
    if (path.startsWith(directory)) synced.push(path === directory ? '.' : basename(path));
  };
  const handle = await open(directory);
  await handle.close();
  t.mock.method(Object.getPrototypeOf(handle), 'sync', async function (this: { fd: number }) {
    record(this.fd);
  });
  t.mock.method(fs, 'fsyncSync', record);
  syncBuiltinESMExports();
  t.after(() => {
    t.mock.restoreAll();
    syncBuiltinESMExports();
    fs.rmSync(directory, { recursive: true });
  });
  return { directory, synced };
}

const ownTemporary = `file.${process.pid}.new`;
const mountTable = { readText: () => 'nas:/vms /srv/vms nfs', listDirectory: () => [] };
const authority = { privateKeyPem: 'key', certificatePem: 'certificate' } as Authority;

const WRITES: Readonly<Record<string, readonly [(directory: string) => unknown, string]>> = {
  'a renewed key': [(at) => saveFile(join(at, 'file'), 'key'), `${ownTemporary} \\.`],
  'a new CA': [(at) => saveAuthority(at, authority), 'ca.key.pem ca.pem'],
  'a backup': [(at) => storeBackup(join(at, 'file'), '{}', true), `${ownTemporary} \\.`],
  'a unit of systemd': [(at) => writeUnitFile(join(at, 'a.service'), '[Unit]'), 'a.service'],
  "a data directory's origin": [(at) => markDirectoryAsOriginal(at), 'origin.new \\.'],
  'the mark of a used mount': [
    (at) => new UsedMounts(at).recordMountsOf(['/srv/vms/disk'], mountTable),
    '%2Fsrv%2Fvms',
  ],
  "a domain's dropped definition": [
    (at) => keepDefinition(at, { name: 'web', uuid: 'u' }, '<domain/>', undefined),
    '\\w+.xml',
  ],
  "the list of a domain's snapshots": [
    (at) => toPromise((done) => openSnapshotStore(at).write('u', [], done)),
    'u.snapshots.new \\.',
  ],
};

for (const [what, [write, expected]] of Object.entries(WRITES)) {
  test(`${what} is synced`, async (t) => {
    const { directory, synced } = await recordSyncs(t);
    await write(directory);
    assert.match(synced.join(' '), RegExp(`^${expected}$`));
  });
}

test('only a backup may go to a directory that cannot be read, and so cannot be synced', async (t) => {
  const { directory } = await recordSyncs(t);
  // Root may read any directory.
  const { openSync } = fs;
  t.mock.method(fs, 'openSync', (...args: Parameters<typeof openSync>) => {
    if (args[0] !== directory) return openSync(...args);
    throw Object.assign(new Error('permission denied'), { code: 'EACCES' });
  });
  syncBuiltinESMExports();
  storeBackup(join(directory, 'backup'), '{}', true);
  assert.equal(fs.readFileSync(join(directory, 'backup'), 'utf8'), '{}');
  assert.throws(() => saveFile(join(directory, 'key'), 'key'), { errno: 'EACCES' });
});
