import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { storage } from '../../../src/hypervisors/storage/storage.ts';

const root = fs.mkdtempSync(join(tmpdir(), 'dwcp-storage-'));
after(() => fs.rmSync(root, { recursive: true }));

test("a file's identity and times are those of node:fs, from which records of older releases have them", async () => {
  const file = join(root, 'disk');
  await storage.createFile(file, 'data', 0o600);
  const found = await storage.stat(file);
  const [exact, rounded] = [fs.statSync(file, { bigint: true }), fs.statSync(file)];
  for (const key of ['dev', 'ino', 'mtimeNs', 'ctimeNs', 'birthtimeNs'] as const)
    assert.equal(found[key], exact[key], key);
  for (const key of ['mtimeMs', 'ctimeMs', 'mode', 'size', 'uid', 'blocks'] as const)
    assert.equal(found[key], rounded[key], key);
  const { dev, ino, birthtimeNs } = await storage.identify(file);
  assert.deepEqual([dev, ino, birthtimeNs], [exact.dev, exact.ino, exact.birthtimeNs]);
});

test('errors are those of node:fs, and a path ends at no zero byte', async () => {
  const path = join(root, 'absent');
  const message = `ENOENT: no such file or directory, stat '${path}'`;
  await assert.rejects(storage.stat(path), { code: 'ENOENT', path, message });
  await assert.rejects(storage.stat(`${root}\0/absent`), { code: 'EINVAL' });
  await assert.rejects(storage.symlink('target\0more', path), { code: 'EINVAL' });
  assert.equal(await storage.exists(''), false);
});

test('a pipe without a writer is not taken for hung storage', async () => {
  execFileSync('mkfifo', [join(root, 'pipe')]);
  await assert.rejects(storage.readFile(join(root, 'pipe')), { code: 'ESPIPE' });
});

test('removing a tree follows no link', async () => {
  for (const name of ['kept/inner', 'tree/inner'])
    fs.mkdirSync(join(root, name), { recursive: true });
  await storage.symlink('../kept', join(root, 'tree/link'));
  await storage.removeTree(join(root, 'tree'));
  assert.equal(fs.existsSync(join(root, 'tree')), false);
  assert.deepEqual(await storage.readdir(join(root, 'kept')), ['inner']);
});
