/** The keyed page digest, and the code that uses it without a peer. */

import assert from 'node:assert/strict';
import { createCipheriv, randomBytes } from 'node:crypto';
import { writeSync } from 'node:fs';
import { test } from 'node:test';
import {
  createDirtyTracker,
  createPageSet,
  createRegion,
  DiskImage,
  digestPages,
  fillRegionWithTestPages,
  pageKernels,
} from '../../src/native.ts';
import { expandDigests } from '../../src/protocols/migration/digest-runs.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { DIGEST_KEY } from '../transports/bulk-pair.ts';
import { fc } from '../util/fast-check.ts';
import { changed, changeInFile, hiddenChanges } from '../util/same-crc.ts';
import { scanned } from '../util/scanned.ts';

const PAGES = 16;
const keys = fc.uint8Array({ minLength: 16, maxLength: 16 });
const pages = fc.constantFrom(
  Buffer.alloc(PAGE_BYTES),
  Buffer.alloc(PAGE_BYTES, 0xff),
  randomBytes(PAGE_BYTES),
);

/** A slow reference implementation. Hosts of different releases must agree on this definition. */
function referenceDigest(page: Buffer, key: Uint8Array): bigint {
  const long = createCipheriv('aes-128-ctr', key, Buffer.alloc(16)).update(
    Buffer.alloc(3 * PAGE_BYTES),
  );
  const [first = 0n, second = 0n] = [0, PAGE_BYTES].map((keyAt) => {
    const word = (at: number) =>
      BigInt((page.readUInt32LE(at) + long.readUInt32LE(keyAt + at)) >>> 0);
    let sum = 0n;
    for (let at = 0; at < PAGE_BYTES; at += 8) sum += word(at) * word(at + 4);
    return BigInt.asUintN(64, sum);
  });
  const fold = (index: number) => {
    const at = 2 * PAGE_BYTES + 16 * index;
    return long.readBigUInt64LE(at) | (long.readBigUInt64LE(at + 8) << 64n);
  };
  return BigInt.asUintN(128, (fold(0) + first) * (fold(1) + second) + fold(2)) >> 64n;
}

test('a keyed digest is two NH sums folded into 64 bits, with and without SIMD', () => {
  fc.assert(
    fc.property(pages, keys, fc.boolean(), (page, key, isScalar) => {
      assert.equal(pageKernels.digestPage(page, isScalar, key), referenceDigest(page, key));
    }),
  );
});

test('pages that are digested together get the digests that they have alone', () => {
  const [pageCount, key] = [14, randomBytes(16)];
  const content = randomBytes(pageCount * PAGE_BYTES);
  const region = createRegion({ name: 'pages', sizeBytes: content.length });
  writeSync(region.fd, content);
  const alone = BigUint64Array.from({ length: pageCount }, (_, page) =>
    referenceDigest(content.subarray(page * PAGE_BYTES, (page + 1) * PAGE_BYTES), key),
  );
  for (let first = 0; first < pageCount; first += 1) {
    const together = digestPages(region, first, pageCount - first, key.toString('hex'));
    assert.deepEqual(new BigUint64Array(together.buffer), alone.slice(first));
  }
  region.close();
});

test('a page change that preserves the CRC still changes the keyed digest', () => {
  fc.assert(
    fc.property(pages, keys, hiddenChanges, (page, key, change) => {
      const [before, after] = [page, changed(page, change)];
      assert.notEqual(
        pageKernels.digestPage(before, false, key),
        pageKernels.digestPage(after, false, key),
      );
    }),
    { numRuns: 2_000 },
  );
});

test('a digest key of the wrong length is refused', () => {
  const digest = () => pageKernels.digestPage(Buffer.alloc(PAGE_BYTES), false, Buffer.alloc(15));
  assert.throws(digest, RangeError);
});

test('the rehash tracker finds a page change that preserves the CRC', async (t) => {
  const region = createRegion({ name: 'tracked', sizeBytes: PAGES * PAGE_BYTES });
  t.after(() => region.close());
  fillRegionWithTestPages(region, 1, 4);
  const tracker = createDirtyTracker({ backend: 'rehash', pid: process.pid, address: 0n, region });
  t.after(() => tracker.close());
  await scanned(tracker, createPageSet(PAGES));
  await fc.assert(
    fc.asyncProperty(fc.nat(PAGES - 1), hiddenChanges, async (page, change) => {
      changeInFile(region.fd, page, change);
      const dirty = createPageSet(PAGES);
      await scanned(tracker, dirty);
      assert.deepEqual([dirty.size(), dirty.has(page)], [1, true]);
    }),
  );
});

test('the digests of a disk image reveal a change that preserves the CRC', async (t) => {
  const file = createRegion({ name: 'image', sizeBytes: PAGES * PAGE_BYTES });
  t.after(() => file.close());
  fillRegionWithTestPages(file, 2, 4);
  const digests = async () => {
    const image = new DiskImage(file.sizeBytes, DIGEST_KEY, file.fd);
    await image.scan(0, PAGES);
    await image.close({ flushes: false });
    return expandDigests(await image.digests(0, PAGES));
  };
  await fc.assert(
    fc.asyncProperty(fc.nat(PAGES - 1), hiddenChanges, async (page, change) => {
      const before = await digests();
      changeInFile(file.fd, page, change);
      assert.notDeepEqual(await digests(), before);
      assert.deepEqual(await digests(), digestPages(file, 0, PAGES, DIGEST_KEY));
    }),
    { numRuns: 30 },
  );
});
