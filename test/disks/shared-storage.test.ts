/**
 * How `--disks auto` decides from the file system type. statfs(2) is faked, so no network file
 * system is mounted.
 */

import assert from 'node:assert/strict';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, mock, test } from 'node:test';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import { findDisks } from '../../src/hypervisors/vmm/disks/find-disks.ts';
import { REAL_IMAGE_FILE_OPERATIONS } from '../../src/hypervisors/vmm/disks/images/files.ts';
import type { DiskCopyOptions } from '../../src/ports/hypervisor.ts';
import type { DriveDefinition } from '../../src/ports/vmm/definition.ts';
import type { DiskParameters } from '../../src/ports/vmm/disk-parameters.ts';
import { systemClock } from '../../src/system/clock.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';
import { runSteps } from '../../src/util/steps.ts';

const NETWORK = {
  nfs: 0x6969,
  ceph: 0x00c36400,
  cifs: 0xff534d42,
  smb2: 0xfe534d42,
  gfs2: 0x01161970,
  ocfs2: 0x7461636f,
  lustre: 0x0bd00bd0,
};
const OTHERS = { ext4: 0xef53, xfs: 0x58465342, tmpfs: 0x01021994, fuse: 0x65735546 };
const COPIED = { copied: ['vda'], shared: [] };
const directory = fs.mkdtempSync(join(tmpdir(), 'dwcp-shared-'));
const file = join(directory, 'a.raw');
fs.writeFileSync(file, Buffer.alloc(4096));
after(() => fs.rmSync(directory, { recursive: true, force: true }));

async function findOn(type: number, options: DiskCopyOptions) {
  const medium = { file, format: 'raw', sizeBytes: 4096, nodeName: 'disk0', backingFiles: [] };
  const drives = [{ name: 'vda', medium }] as unknown as DriveDefinition[];
  const nodes = [{ 'node-name': 'disk0', image: { filename: file } }];
  const execute = (_: string, __: unknown, done: Completion<unknown>) => done(succeeded(nodes));
  const source = {
    process: { execute },
    files: REAL_IMAGE_FILE_OPERATIONS,
    drives,
    declaredSharedFiles: new Set<string>(),
  };
  const statfs = mock.method(storage, 'statfs', async (path: string) => ({
    type: path === file ? type : 0,
  }));
  try {
    const { copied, shared } = await toPromise<DiskParameters>((done) =>
      runSteps(systemClock(), findDisks(source, options), done),
    );
    return { copied: copied.map(({ name }) => name), shared };
  } finally {
    statfs.mock.restore();
  }
}

test('a disk on a network file system is treated as shared, with the inode that the destination must see', async () => {
  const shared = [{ file, inode: String(fs.statSync(file, { bigint: true }).ino) }];
  for (const [name, type] of Object.entries(NETWORK)) {
    assert.deepEqual(await findOn(type, { disks: 'auto' }), { copied: [], shared }, name);
  }
});

test('a file on a local file system or on FUSE is copied', async () => {
  for (const [name, type] of Object.entries(OTHERS)) {
    assert.deepEqual(await findOn(type, { disks: 'auto' }), COPIED, name);
  }
});

test('a disk on a network file system is copied if the operator requests it', async () => {
  assert.deepEqual(await findOn(NETWORK.nfs, { disks: 'copy' }), COPIED);
  assert.deepEqual(
    await findOn(NETWORK.nfs, { disks: 'auto', diskChoices: { vda: 'copy' } }),
    COPIED,
  );
});
