/** The shortcuts by which a VM is inspected quickly. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fingerprintOfImage } from '../../src/hypervisors/image-files.ts';
import { snapshotOf } from '../../src/hypervisors/vmm/qmp-snapshot.ts';

test('a snapshot sends each distinct query once, and the next snapshot asks again', async () => {
  let asked = 0;
  const qmp = { ask: async <T>(): Promise<T> => ++asked as T };
  const { ask } = snapshotOf(qmp);
  const paths = ['/objects', '/chardevs', '/objects'];
  assert.deepEqual(await Promise.all(paths.map((path) => ask('qom-list', { path }))), [1, 2, 1]);
  assert.equal(await snapshotOf(qmp).ask('qom-list', { path: '/objects' }), 3);
});

test("a file's fingerprint covers the samples that every release takes", async (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'dwcp-samples-'));
  t.after(() => rmSync(folder, { recursive: true }));
  for (const sizeBytes of [0, 1, 65_537, 5_000_001]) {
    const bytes = randomBytes(sizeBytes);
    writeFileSync(join(folder, 'image'), bytes);
    const hash = createHash('sha256').update(String(sizeBytes));
    for (let at = 0; at < sizeBytes; at += Math.max(65_536, Math.ceil(sizeBytes / 64)))
      hash.update(bytes.subarray(at, at + 65_536));
    assert.equal(await fingerprintOfImage(join(folder, 'image')), hash.digest('hex'));
  }
});
