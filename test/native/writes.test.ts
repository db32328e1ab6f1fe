/** What a sample says about a guest's writes, and which pages count as hot. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { fstatSync, writeSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { createPageSet, createRegion, watchWrites } from '../../src/native.ts';
import type { WriteSample } from '../../src/ports/memory.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { toPromise } from '../../src/util/promised.ts';

/** Few enough for every page to be in the sample. The second half stays a hole. */
const PAGES = 2048;

function watchedRam(t: TestContext) {
  const region = createRegion({ name: 'ram', sizeBytes: PAGES * PAGE_BYTES });
  const watch = watchWrites(region);
  t.after(() => watch.close());
  t.after(() => region.close());
  const write = (first: number, count: number, bytesOf: () => Buffer): void => {
    for (let page = first; page < first + count; page += 1)
      writeSync(region.fd, bytesOf(), 0, undefined, page * PAGE_BYTES);
  };
  write(0, PAGES / 2, () => randomBytes(PAGE_BYTES));
  return { region, watch, write };
}

test('a sample prices writes as the link would, for ever longer windows, and fills no hole', async (t) => {
  const { region, watch, write } = watchedRam(t);
  const sample = () => toPromise<WriteSample>((done) => watch.sample(done));
  const bytesPerPage = ({ windows }: WriteSample): number[] =>
    windows.map(({ wireBytes }) => Math.round(wireBytes / 400));
  assert.deepEqual((await sample()).windows, []);

  // Two standard errors of 400 pages are a tenth.
  write(0, 400, () => randomBytes(PAGE_BYTES));
  const rewritten = await sample();
  assert.deepEqual([bytesPerPage(rewritten), rewritten.rewrittenShare], [[3686], 1]);
  assert.deepEqual(bytesPerPage(await sample()), [0, 3686]);

  write(0, 400, () => randomBytes(16));
  const updated = await sample();
  assert.deepEqual([updated.rewrittenShare, updated.windows.length], [0, 2]);
  assert.ok(bytesPerPage(updated).every((bytes) => bytes > 20 && bytes < 28));

  write(0, 400, () => Buffer.alloc(PAGE_BYTES, 1));
  assert.ok((bytesPerPage(await sample())[0] ?? Infinity) < 20, 'it compresses');
  assert.equal(fstatSync(region.fd).blocks * 512, (PAGES / 2) * PAGE_BYTES);
});

test('a page is hot if most of it has changed since an earlier slice had its turn', async (t) => {
  const { watch, write } = watchedRam(t);
  const hotPagesOf = async (first: number, count: number): Promise<readonly number[]> => {
    const [slice, hot] = [createPageSet(PAGES), createPageSet(PAGES)];
    slice.addRange(first, count);
    await toPromise((done) => watch.removeHotPages(slice, hot, done));
    assert.equal(slice.size() + hot.size(), count);
    return hot.firstPages(count);
  };
  assert.deepEqual(await hotPagesOf(0, 100), []);
  write(99, 3, () => randomBytes(PAGE_BYTES));
  write(110, 1, () => randomBytes(PAGE_BYTES / 2));
  write(900, 1, () => randomBytes(PAGE_BYTES));
  assert.deepEqual(await hotPagesOf(100, 100), [100, 101]);
  assert.deepEqual(await hotPagesOf(200, PAGES - 200), [900]);
});
