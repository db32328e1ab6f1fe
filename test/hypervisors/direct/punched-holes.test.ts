/** The direct path's tracker reports every page that a punched hole turned to zeros. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { closeSync, openSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { hugeTmpfsProblem } from '../../../src/hypervisors/qemu/direct/huge-pages.ts';
import { trackRam } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import {
  createPageSet,
  digestPages,
  joinRegions,
  trackExternalProcess,
} from '../../../src/native.ts';
import type { TrackedSlice } from '../../../src/ports/memory.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { scanned } from '../../util/scanned.ts';
import { type PageKind, startRamHolder } from './ram-holder.ts';

/** Two page tables, or two huge pages. */
const PAGES = 1024;
const FILES = 2;
const TRANSPARENT = { skip: hugeTmpfsProblem() !== null && 'no tmpfs with huge pages' };

async function start(t: TestContext, hasOwnTables: boolean, kind: PageKind = 'small') {
  const holder = await startRamHolder(t, FILES, PAGES, kind);
  const ranges = holder.files.map((file) => ({ ...file, fd: openSync(file.path, 'r+') }));
  const region = joinRegions(ranges);
  const tracker = trackExternalProcess({ pid: holder.pid, ranges, usesKvm: hasOwnTables });
  for (const { fd } of ranges) closeSync(fd);
  t.after(() => {
    tracker.close();
    region.close();
  });
  const pathOf = (page: number): string => holder.files[Math.floor(page / PAGES)]?.path ?? '';
  return {
    holder,
    /** Tracks all slices as a first round to an empty destination does, and lists what it sends. */
    async trackData(): Promise<number[]> {
      const found = createPageSet(FILES * PAGES);
      const next = () =>
        toPromise<TrackedSlice>((done) => tracker.trackNextSlice?.(found, 'skip', done));
      while ((await next()).pagesLeft > 0);
      return span(0, FILES * PAGES).filter((page) => found.has(page));
    },
    async scan(vm: 'running' | 'paused' = 'running'): Promise<number[]> {
      const found = createPageSet(FILES * PAGES);
      const { dirtyPages } = await scanned(tracker, found, vm);
      assert.equal(dirtyPages, found.size());
      return span(0, FILES * PAGES).filter((page) => found.has(page));
    },
    /** Punches a hole from a third process. */
    punch(first: number, count: number): void {
      const place = ['-o', (first % PAGES) * PAGE_BYTES, '-l', count * PAGE_BYTES].map(String);
      execFileSync('fallocate', ['--punch-hole', ...place, pathOf(first)]);
    },
    /** Reads through the mapping from which a migration sends. */
    send: (first: number, count: number) => digestPages(region, first, count),
    allocatedPages: () =>
      holder.files.reduce((sum, { path }) => sum + (statSync(path).blocks * 512) / PAGE_BYTES, 0),
    content: () => Buffer.concat(holder.files.map(({ path }) => readFileSync(path))),
  };
}

function span(first: number, count: number): number[] {
  return Array.from({ length: count }, (_, index) => first + index);
}

for (const hasOwnTables of [false, true]) {
  const under = hasOwnTables ? 'as under KVM' : 'as under emulation';

  test(`a punched page is reported dirty once, even if it is read or rewritten before the scan, ${under}`, async (t) => {
    const { holder, scan, punch, send } = await start(t, hasOwnTables);
    for (const first of [0, PAGES]) await holder.do('write', first, PAGES);
    assert.equal((await scan()).length, FILES * PAGES);
    punch(10, 2);
    await holder.do('remove', 20, 1);
    punch(30, 1);
    await holder.do('read', 30, 1);
    punch(PAGES + 40, 1);
    send(PAGES + 40, 1);
    punch(PAGES + 50, 1);
    await holder.do('write', PAGES + 50, 1);
    assert.deepEqual(await scan(), [10, 11, 20, 30, PAGES + 40, PAGES + 50]);
    assert.deepEqual(await scan(), []);
  });

  test(`a page first written during the migration is reported dirty when it is punched later, ${under}`, async (t) => {
    const { holder, scan, punch, send, allocatedPages } = await start(t, hasOwnTables);
    await scan();
    await holder.do('write', 700, 2);
    assert.deepEqual(await scan(), [700, 701]);
    assert.equal(allocatedPages(), 2, 'the tracker fills no hole');
    punch(0, PAGES);
    send(700, 1);
    assert.deepEqual(await scan(), [700, 701]);
    assert.equal(allocatedPages(), 1);
  });

  test(`a hole that is written, sent and punched between two scans is reported, ${under}`, async (t) => {
    const { holder, scan, send } = await start(t, hasOwnTables);
    await scan();
    await holder.do('write', 0, PAGES);
    send(0, PAGES);
    await holder.do('remove', 0, PAGES);
    await holder.do('drop', 0, PAGES);
    assert.deepEqual(await scan(), span(0, PAGES));
  });

  test(
    `writes to transparent huge pages are tracked by 4 KiB, and holes in them are found, ${under}`,
    TRANSPARENT,
    async (t) => {
      const { holder, scan, punch, send } = await start(t, hasOwnTables, 'transparent');
      await holder.do('write', 0, PAGES);
      await scan();
      await holder.do('read', 0, PAGES);
      for (const page of [7, PAGES + 7]) await holder.do('write', page, 1);
      assert.deepEqual(await scan(), [7, PAGES + 7]);
      for (const page of [600, PAGES + 7]) {
        punch(page, 1);
        send(page, 1);
        const found = await scan();
        assert.ok(found.includes(page) && found.length <= 512, `${found.length} pages for ${page}`);
        assert.deepEqual(await scan(), []);
      }
    },
  );

  test(`a single hole in otherwise full RAM is neither sent nor filled, ${under}`, async (t) => {
    const { holder, trackData, punch, allocatedPages } = await start(t, hasOwnTables);
    await holder.do('write', 0, PAGES);
    punch(511, 1);
    assert.deepEqual(await trackData(), [...span(0, 511), ...span(512, PAGES - 512)]);
    assert.equal(allocatedPages(), PAGES - 1);
  });

  test(`a hole that the first round skipped is tracked for writes and punches once it is filled, ${under}`, async (t) => {
    const { holder, trackData, scan, punch, send, allocatedPages } = await start(t, hasOwnTables);
    await holder.do('write', 3, 1);
    assert.deepEqual(await trackData(), [3]);
    await holder.do('write', 700, 2);
    assert.deepEqual(await scan(), [700, 701]);
    assert.deepEqual(await scan(), []);
    punch(700, 1);
    send(700, 1);
    await holder.do('write', 702, 1);
    await holder.do('write', 2 * PAGES - 1, 1);
    assert.deepEqual(await scan('paused'), [700, 702, 2 * PAGES - 1]);
    assert.equal(allocatedPages(), 5);
  });

  test(`a write or punch after the scan of a paused VM is found by the next scan, ${under}`, async (t) => {
    const { holder, scan, punch, send } = await start(t, hasOwnTables);
    await scan();
    await holder.do('write', 5, 1);
    assert.deepEqual(await scan('paused'), [5]);
    await holder.do('write', 5, 2);
    assert.deepEqual(await scan(), [5, 6]);
    punch(6, 1);
    send(6, 1);
    assert.deepEqual(await scan('paused'), [6]);
    punch(6, 1);
    assert.deepEqual(await scan(), [6]);
  });

  const title = `copying the reported pages reproduces the RAM after random writes and punches, ${under}`;
  test(title, (t) => copyAtRandom(t, 'small'));
  test(`${title}, if holes are skipped`, (t) => copyAtRandom(t, 'small', 'skip'));
  test(`${title}, on transparent huge pages`, TRANSPARENT, (t) => copyAtRandom(t, 'transparent'));

  async function copyAtRandom(t: TestContext, kind: PageKind, holes = 'read'): Promise<void> {
    const { holder, trackData, scan, send, content } = await start(t, hasOwnTables, kind);
    let state = 12345;
    const below = (limit: number): number => {
      state = (state * 48271) % 2147483647;
      return state % limit;
    };
    const steps = async (): Promise<void> => {
      for (let step = 0; step < 20; step++) {
        const verb = (['write', 'write', 'read', 'remove', 'drop'] as const)[below(5)] ?? 'read';
        await holder.do(verb, below(FILES) * PAGES + 480 + below(64), 1 + below(16));
      }
    };
    const copy = Buffer.alloc(FILES * PAGES * PAGE_BYTES);
    const transfer = (pages: readonly number[]): void => {
      for (const page of pages) send(page, 1);
      const now = content();
      for (const at of pages.map((page) => page * PAGE_BYTES)) {
        now.copy(copy, at, at, at + PAGE_BYTES);
      }
    };
    for (let round = 0; round < 8; round++) {
      const pages = await (round === 0 && holes === 'skip' ? trackData() : scan());
      await steps();
      transfer(pages);
      await steps();
    }
    transfer(await scan('paused'));
    assert.ok(copy.equals(content()));
  }
}

/**
 * Lets the kernel allocate a few huge pages on demand during the test. Returns false if this user
 * lacks permission.
 */
function allowHugePages(t: TestContext, count: number): boolean {
  const path = '/proc/sys/vm/nr_overcommit_hugepages';
  try {
    const before = readFileSync(path, 'utf8');
    writeFileSync(path, String(Number(before) + count));
    t.after(() => writeFileSync(path, before));
    return true;
  } catch {
    return false;
  }
}

test('a punched huge page is reported dirty, and the scan allocates no huge page', async (t) => {
  if (!allowHugePages(t, 4)) return t.skip('this user may not allow huge pages');
  const { holder, scan, punch, send, allocatedPages } = await start(t, true, 'pool');
  await holder.do('write', 0, PAGES);
  await scan();
  assert.equal(allocatedPages(), PAGES);
  await holder.do('write', PAGES, 1);
  assert.deepEqual(await scan(), span(PAGES, 512));
  punch(512, 512);
  punch(PAGES, 512);
  send(PAGES, 1);
  assert.deepEqual(await scan(), span(512, 1024));
  assert.deepEqual(await scan(), []);
  assert.equal(allocatedPages(), 1024);
  await holder.do('write', PAGES + 512, 1);
  punch(PAGES + 512, 512);
  assert.deepEqual(
    await scan(),
    span(PAGES + 512, 512),
    'a hole that was written and punched again',
  );
});

test('punched pages are found up to the end of a large sparse file, and the scan fills no holes', async (t) => {
  const pageCount = 2 ** 19;
  const holder = await startRamHolder(t, 1, pageCount);
  // The tracker's threads take 16,384 pages at a time.
  const places = [0, 16_383, 300_000, pageCount - 2];
  for (const page of places) await holder.do('write', page, 2);
  const { region, tracker } = trackRam(holder.pid, holder.files);
  t.after(() => {
    tracker.close();
    region.close();
  });
  await scanned(tracker, createPageSet(pageCount));
  assert.equal(statSync(holder.files[0]?.path ?? '').blocks * 512, 2 * places.length * PAGE_BYTES);
  for (const page of places) {
    await holder.do('remove', page, 2);
    await holder.do('read', page, 2);
  }
  const found = createPageSet(pageCount);
  assert.equal((await scanned(tracker, found)).dirtyPages, 2 * places.length);
  assert.ok(places.every((page) => found.has(page) && found.has(page + 1)));
});
