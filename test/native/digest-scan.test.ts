/** The threads that digest memory for verification agree with reading it page by page. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { closeSync, fstatSync, openSync, readFileSync, writeSync } from 'node:fs';
import { test } from 'node:test';
import {
  createPageSet,
  createRegion,
  createSparseRegion,
  digestPages,
  dropPages,
  joinRegions,
  mapRegion,
  type NativeRegion,
  scanDigests,
} from '../../src/native.ts';
import type { Digests } from '../../src/ports/memory.ts';
import { expandDigests, forEachDifference } from '../../src/protocols/migration/digest-runs.ts';
import { DIGEST_PIECE_PAGES_MAX } from '../../src/protocols/migration/types.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { DIGEST_KEY } from '../transports/bulk-pair.ts';

const PAGES = 10_000;
/** Single pages, and ranges across the border between two threads' slices. */
const DATA = [0, 1, 70, 2047, 2048, 2049, 4095, 6144, 6146, PAGES - 1];

function sparse(pages: number, data: readonly number[]): NativeRegion {
  const region = createRegion({ name: 'scanned', sizeBytes: pages * PAGE_BYTES });
  for (const page of data)
    writeSync(region.fd, randomBytes(PAGE_BYTES), 0, PAGE_BYTES, page * PAGE_BYTES);
  return region;
}

function differences(left: Digests, right: Digests): readonly number[] {
  const pages: number[] = [];
  forEachDifference(left, right, (index, count) => {
    for (let at = 0; at < count; at += 1) pages.push(index + at);
  });
  return pages;
}

test('files are digested as if every page were read, and their holes stay holes', async () => {
  const files = [sparse(PAGES, DATA), sparse(100, []), sparse(PAGES, [3, ...DATA.slice(2)])];
  const [{ fd } = assert.fail()] = files;
  const regions = [
    joinRegions(files),
    mapRegion({ fd, sizeBytes: 5000 * PAGE_BYTES, offsetBytes: 69 * PAGE_BYTES }),
  ];
  const allocated = (): readonly number[] => files.map((file) => fstatSync(file.fd).blocks);
  const before = allocated();
  const scans = regions.flatMap((region) =>
    [0, 2].map((first) => ({ region, first, count: region.sizeBytes / PAGE_BYTES - first })),
  );
  const found = await Promise.all(
    scans.map((scan) => scanDigests({ region: scan.region }, scan.first, scan.count, DIGEST_KEY)),
  );
  assert.deepEqual(allocated(), before);
  for (const [at, { region, first, count }] of scans.entries()) {
    assert.deepEqual(expandDigests(found[at] ?? []), digestPages(region, first, count, DIGEST_KEY));
    // Now that the holes are filled, all threads have work.
    const again = await scanDigests({ region }, first, count, DIGEST_KEY);
    assert.deepEqual(differences(again, found[at] ?? []), []);
  }
  for (const region of [...regions, ...files]) region.close();
});

test('a digest scan finds a changed page within data, next to a hole and inside a hole', async () => {
  const region = sparse(PAGES, DATA);
  const scan = (): Promise<Digests> => scanDigests({ region }, 0, PAGES, DIGEST_KEY);
  for (const page of [2048, 2049, 2050, 69, 5000, PAGES - 2]) {
    const before = await scan();
    writeSync(region.fd, Uint8Array.of(1, ...randomBytes(8)), 0, 9, page * PAGE_BYTES + 4087);
    assert.deepEqual(differences(before, await scan()), [page]);
  }
  region.close();
});

test('a range without data is digested as a single run, even if the region is closed during the scan', async () => {
  const region = sparse(DIGEST_PIECE_PAGES_MAX, []);
  const scan = scanDigests({ region }, 0, DIGEST_PIECE_PAGES_MAX, DIGEST_KEY);
  region.close();
  const sizes = (await scan).map(({ pageCount, bytes }) => [pageCount, bytes.length]);
  assert.deepEqual(sizes, [[DIGEST_PIECE_PAGES_MAX, 8]]);
  await assert.rejects(scanDigests({ region }, 0, 1, DIGEST_KEY), /the region was closed/);
});

test("a process's private memory is digested, and its discarded pages are marked on request", async () => {
  const mappings = (): readonly string[] =>
    readFileSync('/proc/self/smaps', 'latin1').split(/^(?=\w+-\w+ )/m);
  const region = createSparseRegion(PAGES);
  const entry = mappings().find((each) => /^Size: +40000 kB/m.test(each) && / dc /.test(each));
  const address = BigInt(`0x${entry?.split('-')[0]}`);
  const fd = openSync('/proc/self/mem', 'r+');
  const write = (page: number, bytes: Uint8Array): number =>
    writeSync(fd, bytes, 0, PAGE_BYTES, Number(address) + page * PAGE_BYTES);
  for (const page of DATA) write(page, randomBytes(PAGE_BYTES));
  write(500, new Uint8Array(PAGE_BYTES));
  closeSync(fd);
  // This maps the kernel's page of zeros everywhere else, as QEMU's migration does.
  const expected = digestPages(region, 0, PAGES, DIGEST_KEY);
  const memory = { pid: process.pid, address };
  const plain = await scanDigests(memory, 0, PAGES, DIGEST_KEY);
  assert.deepEqual(expandDigests(plain), expected);
  assert.deepEqual(
    expandDigests(await scanDigests(memory, 2048, 3, DIGEST_KEY)),
    expected.slice(8 * 2048, 8 * 2051),
  );

  const dropped = createPageSet(PAGES);
  dropped.add(70);
  await dropPages(region, dropped);
  const marked = await scanDigests({ ...memory, marksDiscarded: true }, 0, PAGES, DIGEST_KEY);
  const digests = [...new BigInt64Array(expandDigests(marked).buffer).entries()];
  const kept = digests.filter(([, digest]) => digest !== -1n).map(([page]) => page);
  assert.deepEqual(kept, [0, 1, 500, ...DATA.slice(3)]);
  region.close();
  await assert.rejects(scanDigests({ ...memory, address: 0n }, 0, PAGES, DIGEST_KEY), {
    errno: 'EFAULT',
  });
});
