/** How the two state machines verify a disk of 16 TiB whose readers answer only for some data at a time. */

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { dwcp } from '#wire';
import { decodeDigests, encodeDigests } from '../../../src/actors/migration/digest-wire.ts';
import { type Digests, PAGE_DIGEST_BYTES } from '../../../src/ports/memory.ts';
import { DISK_BYTES_MAX } from '../../../src/ports/vmm/disk-parameters.ts';
import { perPageDigestRun } from '../../../src/protocols/migration/digest-runs.ts';
import { MigrationWorld } from '../../protocols/migration-world/migration-world.ts';

const MEMORY_PAGES = 1000;
const HOLE = new Uint8Array(PAGE_DIGEST_BYTES);
const diskOf = (sizeBytes: number) => ({ name: 'vda', format: 'raw', sizeBytes, usedBytes: 4096 });

/** `data` has the disk's pages that are not zeros. A read ends after the first that it meets. */
function readOf(data: readonly number[], firstPage: number, pageCount: number): Digests {
  const first = firstPage - MEMORY_PAGES;
  const hole = (data.find((page) => page >= first) ?? Number.POSITIVE_INFINITY) - first;
  if (first < 0 || hole >= pageCount) return [{ pageCount, bytes: HOLE }];
  const page = perPageDigestRun(HOLE.with(0, 1));
  return hole === 0 ? [page] : [{ pageCount: hole, bytes: HOLE }, page];
}

function verify(sizeBytes: number, source: readonly number[], destination: readonly number[]) {
  const blocks: Digests[] = [];
  const notes: string[] = [];
  const world = new MigrationWorld({
    verify: 'after',
    guestKind: 'qemu',
    pageCount: MEMORY_PAGES,
    disks: [diskOf(sizeBytes)],
    digestsOf: (side, ...range) => readOf(side === 'source' ? source : destination, ...range),
    tamper: (effect) => {
      if (effect.type === 'decided' && effect.what === 'different') notes.push(effect.reason);
      if (effect.type === 'send' && effect.message.type === 'digestBlock')
        blocks.push(effect.message.digests);
      assert.ok(blocks.length < 100, 'holes take no blocks of their own');
      return [effect];
    },
  });
  while (world.advance(0));
  for (const block of blocks) {
    const frame = new Uint8Array(dwcp.DigestBlock.encode(encodeDigests(block)).finish());
    assert.deepEqual(decodeDigests(dwcp.DigestBlock.decode(frame)), block);
  }
  const { comparedPages, differentPages, complete } = world.verification ?? assert.fail();
  assert.deepEqual([comparedPages, complete], [MEMORY_PAGES + sizeBytes / 4096, true]);
  return { blocks: blocks.slice(1), differentPages, notes: notes.join('\n') };
}

const DATA = [5, 2 ** 31, 2 ** 32 - 1];

test('verifying a sparse disk sends batches of page hashes only for its data, and none for its holes', () => {
  const { blocks, differentPages } = verify(DISK_BYTES_MAX, DATA, DATA);
  assert.deepEqual([blocks.length, differentPages], [3, 0]);
});

test('verification finds data on either host where the other host has a hole', () => {
  const more = [5, 2 ** 31, 3e9, 3e9 + 7, 2 ** 32 - 1];
  for (const [source, destination] of [
    [DATA, more],
    [more, DATA],
  ] as const) {
    const { differentPages, notes } = verify(DISK_BYTES_MAX, source, destination);
    assert.equal(differentPages, 2);
    assert.match(notes, /disk "vda" .* first in page 3000000000 /);
  }
});
