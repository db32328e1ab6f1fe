/** Pages that lie on a disk that both hosts can read, on storage that works and that does not. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { MIB } from '../bulk-pair.ts';
import { buildFaultyStorage, MEMORY, type Sent, sendMemory, writeDisk } from './shared-disk.ts';

const directory = mkdtempSync(join(tmpdir(), 'dwcp-references-'));
after(() => rmSync(directory, { recursive: true }));
const disk = (name: string, bytes?: Uint8Array, offset?: number): string =>
  writeDisk(join(directory, name), bytes, offset);
const afterASecond = ({ wireBytes }: { readonly wireBytes: number }): boolean =>
  wireBytes > MIB / 2;

describe('on healthy storage', () => {
  test('pages are sent as references to disk blocks in the first round only', async () => {
    const [first, second] = await sendMemory({ sourceFile: disk('plain'), rounds: 2 });
    assert.equal(first.indexedBytes, MEMORY.length);
    assert.ok(first.referencedBytes > MEMORY.length / 2, JSON.stringify(first));
    assert.ok(first.wireBytes < MEMORY.length - first.referencedBytes * 0.9);
    assert.equal(second?.duplicatePages, first.duplicatePages);
  });

  test('a link that sends pages unencoded neither indexes the disk nor sends references to its blocks', async () => {
    const trial = { sourceFile: disk('unread'), policy: { kind: 'raw' } } as const;
    const [sent] = await sendMemory({ ...trial, isEnough: afterASecond });
    assert.deepEqual([sent.indexedBytes, sent.referencedBytes], [0, 0]);
  });

  test("indexing a 1 TB disk skips its holes, and stops at the index's size limit", async () => {
    const [sent] = await sendMemory({
      sourceFile: disk('large', Buffer.concat([MEMORY.subarray(3 * MIB), MEMORY]), 2 ** 40),
      indexBytesMax: 2 * MIB,
      isEnough: ({ duplicatePages }) => duplicatePages > 256,
    });
    assert.equal(sent.indexedBytes, 2 * MIB);
    // The sender may stop referring to storage once the link is fast.
    assert.ok(sent.duplicatePages > 256 && sent.duplicatePages <= 512, `${sent.duplicatePages}`);
  });

  test('of a disk that is mostly not cached, the cached part is read and little of the rest', async () => {
    const uncached = Buffer.alloc(62 * MIB, 'not cached');
    const [sent] = await sendMemory({
      sourceFile: disk('cold', Buffer.concat([uncached, MEMORY, uncached])),
    });
    assert.ok(sent.referencedBytes > MEMORY.length / 2, JSON.stringify(sent));
    assert.ok(sent.indexedBytes < 40 * MIB, JSON.stringify(sent));
  });

  test('pages of a disk that changed after it was indexed are sent in full', async () => {
    const sourceFile = disk('changing');
    let hasChanged = false;
    const [sent] = await sendMemory({
      sourceFile,
      allow: (offer, { indexedBytes }) => {
        if (hasChanged || indexedBytes !== MEMORY.length) return;
        hasChanged = true;
        // The second half lies beyond the new end.
        writeDisk(sourceFile, randomBytes(MEMORY.length / 2));
        offer.allow([sourceFile]);
      },
      isEnough: (_, refusedPages) => hasChanged && refusedPages > 0,
    });
    assert.ok(sent.refusedPages > 0);
    assert.equal(sent.referencedBytes, 0);
  });

  for (const [what, allow] of [
    ['is not allowed', ({ allow }: { allow(files: string[]): void }) => allow(['/another'])],
    ['was not checked yet', () => {}],
  ] as const) {
    test(`the destination reads no file that ${what}`, async () => {
      const isEnough = (_: unknown, refusedPages: number): boolean => refusedPages > 0;
      const [sent] = await sendMemory({
        sourceFile: disk('private'),
        allow,
        isEnough,
        timeoutMs: 250,
      });
      assert.ok(sent.refusedPages > 0);
      assert.equal(sent.referencedBytes, 0);
    });
  }
});

describe('on faulty storage', () => {
  const library = buildFaultyStorage(directory);
  const program = fileURLToPath(new URL('faulty-trial.js', import.meta.url));

  /** The program has to exit too, although its reads still hang. */
  async function sendWith(...names: readonly string[]): Promise<Sent> {
    const env = { ...process.env, LD_PRELOAD: library };
    const args = [program, ...names.map((name) => join(directory, name))];
    const options = { env, timeout: 120_000, killSignal: 'SIGKILL' } as const;
    return JSON.parse((await promisify(execFile)(process.execPath, args, options)).stdout);
  }

  for (const fault of ['hangs', 'fails']) {
    test(`all pages arrive in full if the destination's disk ${fault}`, async () => {
      const sent = await sendWith('source.works', `destination.${fault}`);
      assert.ok(sent.refusedPages > 0);
      assert.equal(sent.referencedBytes, 0);
      assert.ok(sent.wireBytes < MEMORY.length * 1.02, `${sent.wireBytes} bytes`);
    });

    test(`all pages arrive in full if the source's disk ${fault}`, async () => {
      const sent = await sendWith(`source.${fault}`, 'destination.works');
      assert.deepEqual([sent.indexedBytes, sent.duplicatePages], [0, 0]);
    });
  }

  test('pages that a slow disk does not deliver in time are sent over the link', async () => {
    const sent = await sendWith('source.works', 'destination.crawls');
    assert.ok(sent.refusedPages > 0);
    assert.equal(sent.referencedBytes, (sent.duplicatePages - sent.refusedPages) * 4096);
  });
});
