/** The shortcuts by which a VM is inspected quickly. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { fingerprintOfImage } from '../../src/hypervisors/storage/image-files.ts';
import { readFileFingerprint } from '../../src/hypervisors/vmm/disks/contents/content.ts';
import { hashBootFiles } from '../../src/hypervisors/vmm/disks/contents/named-files.ts';
import { memoizingQmpClient } from '../../src/hypervisors/vmm/memoizing-qmp.ts';
import { runQmpSequence } from '../../src/hypervisors/vmm/run-qmp-sequence.ts';
import { applySettings } from '../../src/protocols/vmm/settings.ts';
import { type Completion, succeeded } from '../../src/util/errors.ts';
import { toPromise } from '../../src/util/promised.ts';

test('one inspection of QEMU sends each distinct query once, and the next inspection sends it again', async () => {
  let asked = 0;
  const qmp = { ask: async <T>(): Promise<T> => ++asked as T };
  const { ask } = memoizingQmpClient(qmp);
  const paths = ['/objects', '/chardevs', '/objects'];
  assert.deepEqual(await Promise.all(paths.map((path) => ask('qom-list', { path }))), [1, 2, 1]);
  assert.equal(await memoizingQmpClient(qmp).ask('qom-list', { path: '/objects' }), 3);
});

test("an image's fingerprint hashes its size and the same sampled ranges as in earlier releases", async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-samples-'));
  t.after(() => rmSync(directory, { recursive: true }));
  for (const sizeBytes of [0, 1, 65_537, 5_000_001]) {
    const bytes = randomBytes(sizeBytes);
    writeFileSync(join(directory, 'image'), bytes);
    const hash = createHash('sha256').update(String(sizeBytes));
    for (let at = 0; at < sizeBytes; at += Math.max(65_536, Math.ceil(sizeBytes / 64)))
      hash.update(bytes.subarray(at, at + 65_536));
    assert.equal(await fingerprintOfImage(join(directory, 'image')), hash.digest('hex'));
  }
});

test('boot files are hashed in advance so that the kernel is not read again, even if the initrd is missing', async () => {
  const kernel = '/bin/bash';
  const readBytes = (): number => Number(/\d+/.exec(readFileSync('/proc/self/io', 'utf8')));
  await hashBootFiles({
    args: ['-initrd', '/no/such/file', '-kernel', kernel],
    workingDirectory: '/',
  });
  const before = readBytes();
  assert.match((await readFileFingerprint(kernel, false))?.digest ?? '', /^\w{64}$/);
  assert.ok(readBytes() - before < statSync(kernel).size / 2);
});

test("only the migration capabilities and parameters that differ from QEMU's current ones are sent to it", async () => {
  const answers: Readonly<Record<string, unknown>> = {
    'query-migrate-capabilities': ['events', 'xbzrle'].map((capability) => {
      return { capability, state: true };
    }),
    'query-migrate-parameters': { 'downtime-limit': 20, 'max-cpu-throttle': 99 },
  };
  const sent: unknown[] = [];
  const execute = (command: string, args: unknown, done: Completion<unknown>): void => {
    if (!(command in answers)) sent.push(args);
    queueMicrotask(() => done(succeeded(answers[command])));
  };
  const capabilities = { events: false, xbzrle: true };
  const parameters = { 'downtime-limit': 300, 'max-cpu-throttle': 99 };
  const sequence = applySettings({ capabilities, parameters });
  await toPromise<void>((done) => runQmpSequence({ execute }, sequence, done));
  assert.deepEqual(sent, [
    { capabilities: [{ capability: 'events', state: false }] },
    { 'downtime-limit': 300 },
  ]);
});
