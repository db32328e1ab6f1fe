import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import {
  createPageSet,
  createRegion,
  digestPages,
  fillRegionWithTestPages,
  mapRegion,
  pageKernels,
} from '../../src/native.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { fc } from '../util/fast-check.ts';

test('CRC32C matches the known test vectors, in the hardware and scalar implementations', () => {
  const table = [
    [Buffer.from('123456789'), 0xe3069283],
    [Buffer.alloc(32), 0x8a9136aa],
    [Buffer.alloc(32, 0xff), 0x62a8ab43],
    [Buffer.from(Array.from({ length: 32 }, (_, i) => i)), 0x46dd794e],
    [Buffer.alloc(0), 0],
  ] as const;
  for (const [bytes, crc] of table) {
    assert.equal(pageKernels.crc32c(0, bytes, false), crc);
    assert.equal(pageKernels.crc32c(0, bytes, true), crc);
  }
});

test('every accelerated page kernel gives the same result as its scalar implementation', () => {
  for (let i = 0; i < 200; i += 1) {
    const page = randomBytes(PAGE_BYTES);
    assert.equal(pageKernels.digestPage(page, false), pageKernels.digestPage(page, true));
    const crc = pageKernels.crcOfPage(page, false);
    assert.equal(crc, pageKernels.crcOfPage(page, true));
    for (const scalar of [false, true]) {
      const copy = Buffer.alloc(PAGE_BYTES);
      assert.equal(pageKernels.copyPage(copy, page, scalar), crc);
      assert.ok(copy.equals(page));
    }
    const odd = randomBytes(1 + ((i * 97) % 20_000));
    assert.equal(pageKernels.crc32c(i, odd, false), pageKernels.crc32c(i, odd, true));
  }
});

test('combining per-page CRCs gives the same result as one CRC over all the bytes', () => {
  const head = randomBytes(77);
  const pages = [randomBytes(PAGE_BYTES), Buffer.alloc(PAGE_BYTES), randomBytes(PAGE_BYTES)];
  let crc = pageKernels.crc32c(0, head, true);
  for (const page of pages) crc = pageKernels.appendPage(crc, pageKernels.crcOfPage(page, false));
  assert.equal(crc, pageKernels.crc32c(0, Buffer.concat([head, ...pages]), true));
});

test('a page with one bit set in any byte is not detected as a zero page', () => {
  const page = Buffer.alloc(PAGE_BYTES);
  for (const scalar of [false, true]) assert.equal(pageKernels.isZeroPage(page, scalar), true);
  for (let at = 0; at < PAGE_BYTES; at += 1) {
    page[at] = 0x80;
    for (const scalar of [false, true]) assert.equal(pageKernels.isZeroPage(page, scalar), false);
    page[at] = 0;
  }
});

test('a page set counts a page that is added twice only once, and rejects a page out of range', () => {
  const set = createPageSet(1000);
  for (const page of [0, 63, 64, 999, 64]) set.add(page);
  assert.equal(set.size(), 4);
  assert.equal(set.has(63), true);
  assert.equal(set.has(65), false);
  set.addAll();
  assert.equal(set.size(), 1000);
  set.clear();
  assert.equal(set.size(), 0);
  assert.throws(() => set.add(1000), RangeError);
});

test('page sets behave like a plain Set under random unions and differences across block boundaries', () => {
  const BLOCK_PAGES = 2 ** 14;
  const page = fc
    .tuple(fc.constantFrom(1, 2, 3, 70, 4000), fc.integer({ min: -65, max: 65 }))
    .map(([block, offset]) => block * BLOCK_PAGES + offset);
  const step = fc.tuple(fc.constantFrom('include', 'exclude'), fc.array(page));
  fc.assert(
    fc.property(fc.array(step), (steps) => {
      const set = createPageSet(2 ** 31);
      const model = new Set<number>();
      for (const [change, pages] of steps) {
        const other = createPageSet(2 ** 31);
        for (const each of pages) other.add(each);
        set[change](other);
        for (const each of pages) model[change === 'include' ? 'add' : 'delete'](each);
        assert.equal(set.size(), model.size);
      }
      for (const each of steps.flatMap(([, pages]) => pages)) {
        assert.equal(set.has(each), model.has(each));
      }
    }),
  );
});

test('nearly empty page sets for an 8 TiB disk use little memory', () => {
  const before = process.memoryUsage.rss();
  const sets = Array.from({ length: 8 }, (_, index) => {
    const set = createPageSet(2 ** 31);
    set.add(index * 2 ** 28);
    return set;
  });
  assert.ok(process.memoryUsage.rss() - before < 64 * 2 ** 20);
  assert.ok(sets.every((set) => set.size() === 1));
});

test("mapping part of a region's file descriptor gives a second view of the same memory", () => {
  const region = createRegion({ name: 'one', sizeBytes: 64 * PAGE_BYTES });
  const second = mapRegion({
    fd: region.fd,
    sizeBytes: 32 * PAGE_BYTES,
    offsetBytes: 32 * PAGE_BYTES,
  });
  fillRegionWithTestPages(region, 7, 4);
  assert.deepEqual(digestPages(second, 0, 32), digestPages(region, 32, 32));
  const zero = pageKernels.digestPage(Buffer.alloc(PAGE_BYTES), true, null);
  const view = new DataView(digestPages(region, 0, 64).buffer);
  for (let page = 0; page < 64; page += 1) {
    assert.equal(view.getBigUint64(page * 8, true) === zero, page % 4 === 0, `page ${page}`);
  }
  second.close();
  region.close();
  region.close();
  assert.throws(() => digestPages(region, 0, 1), { code: 'ERR_DWCP_NATIVE' });
});

test('mapping a region past the end of its file fails with EINVAL', () => {
  const region = createRegion({ name: 'short', sizeBytes: PAGE_BYTES });
  const sizeBytes = 2 * PAGE_BYTES;
  assert.throws(() => mapRegion({ fd: region.fd, sizeBytes, offsetBytes: 0 }), { errno: 'EINVAL' });
  region.close();
});
