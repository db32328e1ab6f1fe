/** The first round starts to track a slice only when its turn comes, and still loses no write. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { FirstRoundSlices } from '../../../src/hypervisors/pages/first-round.ts';
import { nativePageOperations as host } from '../../../src/hypervisors/pages/operations.ts';
import { PageRounds, type PageRoundsOptions } from '../../../src/hypervisors/pages/rounds.ts';
import { trackRam } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import { createPageSet } from '../../../src/native.ts';
import type { PageSet } from '../../../src/ports/memory.ts';
import { toPromise } from '../../../src/util/promised.ts';
import { scanned } from '../../util/scanned.ts';
import { until } from '../../util/until.ts';
import { startRamHolder } from './ram-holder.ts';

const SLICE = 512;
const FILE_PAGES = 2 * SLICE;
const PAGES = 2 * FILE_PAGES;
const ROOT = { skip: process.getuid?.() !== 0 && 'tracking another process needs root' };

async function track(t: TestContext, fileCount: number, filePages: number, written: number[]) {
  const holder = await startRamHolder(t, fileCount, filePages);
  for (const first of written) await holder.do('write', first, 2);
  const { region, tracker } = trackRam(holder.pid, holder.files);
  t.after(() => {
    tracker.close();
    region.close();
  });
  const round = new FirstRoundSlices({
    host: { createPageSet, nowUs: () => 0 },
    pageCount: fileCount * filePages,
    trackNextSlice: (into, done) => tracker.trackNextSlice?.(into, 'skip', done),
  });
  return { holder, tracker, round };
}

/** Of four slices in two files, each has data in its first two pages. */
async function start(t: TestContext) {
  const { holder, tracker, round } = await track(t, 2, FILE_PAGES, [
    0,
    SLICE,
    2 * SLICE,
    3 * SLICE,
  ]);
  const listed = (pages: unknown): number[] =>
    [...Array(PAGES).keys()].filter((page) => (pages as Set<number>).has(page));
  return {
    holder,
    round,
    next: async () => listed(await toPromise((done) => round.next('one', done))),
    async scan() {
      const found = createPageSet(PAGES);
      await scanned(tracker, found);
      return listed(found);
    },
  };
}

test(
  'in the first round, a page is sent once if written before its slice of RAM is sent, and twice if written afterwards',
  ROOT,
  async (t) => {
    const { holder, round, next, scan } = await start(t);
    assert.deepEqual(await next(), [0, 1]);
    await holder.do('write', 1, 1);
    await holder.do('write', SLICE + 1, 1);
    assert.deepEqual(await next(), [SLICE, SLICE + 1]);
    assert.equal(round.remainingPages, 4);
    assert.deepEqual(await next(), [2 * SLICE, 2 * SLICE + 1]);
    assert.deepEqual(await next(), [3 * SLICE, 3 * SLICE + 1]);
    assert.deepEqual([round.canPrepareNextSlice, round.skippedPages], [false, PAGES - 8]);
    assert.deepEqual(await scan(), [1]);
  },
);

test(
  'a RAM hole written before the first round reaches it is sent, and is reported dirty if it is punched later',
  ROOT,
  async (t) => {
    const { holder, next, scan } = await start(t);
    await next();
    await holder.do('write', SLICE + 7, 1);
    assert.deepEqual(await next(), [SLICE, SLICE + 1, SLICE + 7]);
    await holder.do('write', SLICE + 9, 1);
    await holder.do('remove', SLICE + 7, 1);
    await next();
    await next();
    assert.deepEqual(await scan(), [SLICE + 7, SLICE + 9]);
  },
);

test(
  'a page that is rewritten before its slice is sent goes in the second round',
  ROOT,
  async (t) => {
    const holder = await startRamHolder(t, 1, PAGES);
    await holder.do('write', 0, PAGES);
    const batches: (readonly number[])[] = [];
    let acknowledge = (): void => {};
    const sendPages = (_: unknown, onEvent: (event: object) => void) => {
      acknowledge = () => onEvent({ type: 'batchAcked' });
      return { send: (pages: PageSet) => batches.push(pages.firstPages(PAGES)), close: () => {} };
    };
    const memory = { guestName: 'vm', host, ...trackRam(holder.pid, holder.files) };
    const rounds = new PageRounds(memory, { link: { sendPages } } as unknown as PageRoundsOptions);
    t.after(() => rounds.close());
    await toPromise((done) => rounds.writes?.sample(done));
    const firstRound = toPromise((done) => rounds.round(done));
    rounds.writes?.deferHotPages();
    await until(() => batches.length === 2, 'two slices are on their way');
    await holder.do('write', PAGES - 2, 2);
    for (let acknowledged = 0; acknowledged < PAGES / SLICE; acknowledged += 1) {
      await until(() => batches.length > acknowledged, 'the next slice is on its way');
      acknowledge();
    }
    await firstRound;
    assert.equal(batches.splice(0).flat().length, PAGES - 2);
    rounds.round(() => {});
    await until(() => batches.length === 1, 'the second round is on its way');
    assert.deepEqual(batches, [[PAGES - 2, PAGES - 1]]);
  },
);

test(
  'a dirty-page scan reports every page of the RAM slices that are not tracked yet',
  ROOT,
  async (t) => {
    const { next, scan } = await start(t);
    await next();
    assert.equal((await scan()).length, PAGES - SLICE);
    assert.deepEqual(await scan(), []);
  },
);

test(
  'tracking allocates no page tables for unused RAM, and a new tracker can start while the last one closes',
  ROOT,
  async (t) => {
    const pageCount = 2 ** 24;
    const { holder, tracker, round } = await track(t, 1, pageCount, [0, pageCount / 2]);
    const tablesKiB = () =>
      Number(/VmPTE:\s+(\d+)/.exec(readFileSync(`/proc/${holder.pid}/status`, 'utf8'))?.[1]);
    const before = tablesKiB();
    while (round.canPrepareNextSlice) await toPromise((done) => round.next('one', done));
    await holder.do('write', pageCount - 1, 1);
    const found = createPageSet(pageCount);
    await scanned(tracker, found);
    assert.deepEqual([found.size(), found.has(pageCount - 1)], [1, true]);
    // Tables for all of the 64 GiB would take 128 MiB.
    assert.ok(tablesKiB() - before < 1024, `${tablesKiB() - before} KiB`);

    const cutShort = scanned(tracker, found).catch(() => {});
    tracker.close();
    const second = trackRam(holder.pid, holder.files);
    second.tracker.close();
    second.region.close();
    await cutShort;
  },
);
