import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { acceptFile, hashBytes } from '../../src/native.ts';

const content = Buffer.concat([randomBytes(100_000), Buffer.alloc(9_000)]);
const sha256 = createHash('sha256').update(content).digest();

test('hashBytes hashes only the given part of a buffer', async () => {
  assert.deepEqual(await hashBytes(Buffer.concat([sha256, content]).subarray(32)), sha256);
});

test('a file gets its name only if it matches its hash, and its missing end counts as zeros', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-accept-'));
  t.after(() => rmSync(directory, { recursive: true }));
  const [from, to] = [join(directory, 'from'), join(directory, 'to')];
  const expected = { fileBytes: content.length + 5, hashedBytes: content.length, sha256 };
  await assert.rejects(acceptFile(from, to, expected), { errno: 'ENOENT' });

  writeFileSync(from, content.subarray(1));
  assert.equal(await acceptFile(from, to, expected), false);
  assert.deepEqual(readdirSync(directory), ['from']);

  writeFileSync(from, content.subarray(0, 100_000));
  assert.equal(await acceptFile(from, to, expected), true);
  assert.deepEqual(readdirSync(directory), ['to']);
  assert.ok(readFileSync(to).equals(Buffer.concat([content, Buffer.alloc(5)])));
});
