import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { storage } from '../../src/hypervisors/storage/storage.ts';
import {
  compareContent,
  readFileFingerprint,
} from '../../src/hypervisors/vmm/disks/contents/content.ts';
import { hashFile } from '../../src/hypervisors/vmm/disks/contents/hash-file.ts';
import {
  describeImage,
  filePathOfImageName,
  withImageFile,
} from '../../src/protocols/vmm/disks/image-names.ts';
import { MIB } from './images.ts';

const directory = fs.mkdtempSync(join(tmpdir(), 'dwcp-contents-'));
after(() => fs.rmSync(directory, { recursive: true, force: true }));
const soon = (): number => performance.now() + 60_000;
const json = (node: object): string => `json:${JSON.stringify(node)}`;
const FILE = { driver: 'file', filename: '/a' };

function sparse(name: string, mib: number): string {
  const file = join(directory, name);
  fs.writeFileSync(file, '');
  fs.truncateSync(file, mib * MIB);
  return file;
}

test("a file's hash is cached, and recomputed after a write that preserves its size and mtime", async (t) => {
  const [one, other] = [sparse('one', 8), sparse('other', 8)];
  const later = Date.now() + 5_000;
  t.mock.method(Date, 'now', () => later);
  const reads = t.mock.method(storage, 'read');
  const content = (await readFileFingerprint(one, false)) ?? assert.fail();
  assert.equal(await compareContent(other, content, soon()), 'equal');
  const count = reads.mock.callCount();
  assert.ok(count > 0);
  assert.deepEqual(await readFileFingerprint(one, false), content);
  assert.equal(await compareContent(other, content, soon()), 'equal');
  assert.equal(reads.mock.callCount(), count);
  const { ctimeMs, atime, mtime } = fs.statSync(other);
  const fd = fs.openSync(other, 'r+');
  while (fs.statSync(other).ctimeMs === ctimeMs) fs.writeSync(fd, 'x', 100_000);
  fs.futimesSync(fd, atime, mtime);
  fs.closeSync(fd);
  assert.equal(await compareContent(other, content, soon()), 'different');
});

test('a write to a shared file invalidates its cached fingerprint, so the file then compares as different', async (t) => {
  const file = sparse('sampled', 2 ** 10);
  const later = Date.now() + 5_000;
  t.mock.method(Date, 'now', () => later);
  const before = (await readFileFingerprint(file, true)) ?? assert.fail();
  const { ctimeMs } = fs.statSync(file);
  const fd = fs.openSync(file, 'r+');
  while (fs.statSync(file).ctimeMs === ctimeMs) fs.writeSync(fd, 'x', 0);
  fs.closeSync(fd);
  assert.equal(await compareContent(file, before, soon()), 'different');
});

test('a huge shared file is not hashed, and matches only the same file, not a copy', async () => {
  const [huge, copy] = [sparse('huge', 2 ** 16), sparse('copy', 2 ** 16)];
  fs.utimesSync(copy, 1, 1);
  const content = (await readFileFingerprint(huge, true)) ?? assert.fail();
  assert.equal(content.digest, null);
  assert.equal(await compareContent(huge, content, soon()), 'equal');
  const renumbered = { ...content, stamp: `1${content.stamp}` };
  assert.equal(await compareContent(huge, renumbered, soon()), 'equal');
  assert.equal(await compareContent(copy, content, soon()), 'unproven');
  assert.equal(await compareContent(join(directory, 'none'), content, soon()), 'missing');
});

function writeAt(file: string, offsets: readonly number[]): string {
  const fd = fs.openSync(file, 'r+');
  for (const offset of offsets) fs.writeSync(fd, 'x', offset);
  fs.closeSync(fd);
  return file;
}

test('a file with holes has the hash that earlier releases gave it by reading every byte', async () => {
  const sha256 = (bytes: Buffer): Buffer => createHash('sha256').update(bytes).digest();
  const layouts = [[], [0], [MIB - 1, 5 * MIB], [3 * MIB + 7], [8 * MIB - 1]];
  for (const mib of [0, 1, 8, 8.5]) {
    for (const offsets of layouts) {
      const file = writeAt(sparse('holes', mib), offsets);
      const bytes = fs.readFileSync(file);
      const chunkHashes = [];
      for (let at = 0; at <= bytes.length; at += MIB)
        chunkHashes.push(sha256(bytes.subarray(at, at + MIB)));
      const expected = sha256(Buffer.concat(chunkHashes)).toString('hex');
      assert.equal(await hashFile(file), expected, `${mib} MiB, data at ${offsets}`);
    }
  }
});

test('the holes of a large file are not read, and a byte amid them changes its hash', async () => {
  const readBytes = (): number => Number(/\d+/.exec(fs.readFileSync('/proc/self/io', 'utf8')));
  const before = readBytes();
  const hashes = new Set();
  for (const offsets of [[], [20_000 * MIB], [20_001 * MIB]])
    hashes.add(await hashFile(writeAt(sparse('thin', 2 ** 15), offsets)));
  assert.equal(hashes.size, 3);
  assert.ok(readBytes() - before < 100 * MIB, `${readBytes() - before} bytes were read`);
});

test('a json: or blkdebug: image name resolves to a path only if exactly one local file underlies the image', () => {
  const luks = json({ driver: 'luks', 'key-secret': 'k', file: FILE });
  const debug = json({ driver: 'raw', file: { driver: 'blkdebug', image: FILE } });
  for (const name of ['/a', 'blkdebug:/rules:/a', luks, debug]) {
    assert.equal(filePathOfImageName(name), '/a');
    assert.equal(filePathOfImageName(withImageFile(name, '/b', false)), '/b');
  }
  assert.equal(describeImage(luks), '/a (luks key-secret=k)');
  for (const name of [
    json({ driver: 'qcow2', file: FILE, 'data-file': { ...FILE, filename: '/data' } }),
    json({ driver: 'quorum', children: [FILE, FILE] }),
    json({ driver: 'luks', file: { driver: 'nbd', export: 'a' } }),
    ...['json:{', 'json:null', 'nbd://host/a'],
  ])
    assert.equal(filePathOfImageName(name), name);
});
