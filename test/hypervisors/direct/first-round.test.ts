/** The first round starts to track a slice only when its turn comes, and still loses no write. */
import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { FirstRound } from '../../../src/hypervisors/first-round.ts';
import { holesOf, trackRam } from '../../../src/hypervisors/vmm/direct/ram-files.ts';
import { createPageSet } from '../../../src/native.ts';
import { startRamHolder } from './ram-holder.ts';

const SLICE = 512;
const FILE_PAGES = 2 * SLICE;
const PAGES = 2 * FILE_PAGES;
const ROOT = { skip: process.getuid?.() !== 0 && 'tracking another process needs root' };

/** Of four slices in two files, each has data in its first two pages. */
async function start(t: TestContext) {
  const holder = await startRamHolder(t, 2, FILE_PAGES);
  for (let first = 0; first < PAGES; first += SLICE) await holder.do('write', first, 2);
  const { region, tracker } = trackRam(holder.pid, holder.files);
  t.after(() => {
    tracker.close();
    region.close();
  });
  assert.ok(tracker.trackNextSlice !== undefined);
  const round = new FirstRound({
    createPageSet: () => createPageSet(PAGES),
    trackNextSlice: tracker.trackNextSlice,
    skippable: () => holesOf(holder.files),
    nowUs: () => 0,
  });
  const listed = (pages: unknown): number[] =>
    [...Array(PAGES).keys()].filter((page) => (pages as Set<number>).has(page));
  return {
    holder,
    round,
    next: () => listed(round.next()?.pages),
    scan() {
      const found = createPageSet(PAGES);
      tracker.scan(found);
      return listed(found);
    },
  };
}

test(
  'a page written before its slice is sent once, and one written after it twice',
  ROOT,
  async (t) => {
    const { holder, round, next, scan } = await start(t);
    assert.equal(round.remainingPages, 8);
    assert.deepEqual(next(), [0, 1]);
    await holder.do('write', 1, 1);
    await holder.do('write', SLICE + 1, 1);
    assert.deepEqual(next(), [SLICE, SLICE + 1]);
    assert.equal(round.remainingPages, 4);
    assert.deepEqual(next(), [2 * SLICE, 2 * SLICE + 1]);
    assert.deepEqual(next(), [3 * SLICE, 3 * SLICE + 1]);
    assert.equal(round.next(), null);
    assert.deepEqual(scan(), [1]);
  },
);

test(
  'a hole that is filled before its slice is sent, and watched for a new hole',
  ROOT,
  async (t) => {
    const { holder, next, scan } = await start(t);
    next();
    await holder.do('write', SLICE + 7, 1);
    assert.deepEqual(next(), [SLICE, SLICE + 1, SLICE + 7]);
    await holder.do('write', SLICE + 9, 1);
    await holder.do('remove', SLICE + 7, 1);
    next();
    next();
    assert.deepEqual(scan(), [SLICE + 7, SLICE + 9]);
  },
);

test('a scan reports every page of the slices that are not tracked yet', ROOT, async (t) => {
  const { next, scan } = await start(t);
  next();
  assert.equal(scan().length, PAGES - SLICE);
  assert.deepEqual(scan(), []);
});
