/** In the lab's guest, whose kernel is older than PAGEMAP_SCAN and has soft-dirty bits. */

import assert from 'node:assert/strict';
import { closeSync, openSync, readSync } from 'node:fs';
import { test } from 'node:test';
import { allThreadsStopped, freeze } from '../../src/hypervisors/process/control.ts';
import {
  bestTrackingBackend,
  createDirtyTracker,
  createPageSet,
  digestPages,
  fillRegionWithTestPages,
  probeWriteTracking,
} from '../../src/native.ts';
import { toPromise } from '../../src/util/promised.ts';
import {
  changedPages,
  dirtyTrackerConformance,
  withTrackedGuest,
} from '../conformance/dirty-tracker.ts';
import { scanned } from '../util/scanned.ts';

const timeout = 120_000;

dirtyTrackerConformance('soft-dirty');

test(
  'a kernel without PAGEMAP_SCAN is detected, and dirty tracking uses soft-dirty bits',
  { timeout },
  () =>
    withTrackedGuest('soft-dirty', async ({ guest, region }) => {
      assert.throws(() => probeWriteTracking('pagemap-scan'), { code: 'ERR_DWCP_NATIVE' });
      probeWriteTracking('soft-dirty');
      const { pid, address } = guest.process;
      const chosen = createDirtyTracker({ backend: 'auto', pid, address: BigInt(address), region });
      assert.equal(chosen.backend, 'soft-dirty');
      assert.equal(bestTrackingBackend(), 'soft-dirty');
      chosen.close();
    }),
);

test(
  "a changed page that the VM's process has not mapped is detected by its content",
  { timeout },
  () =>
    withTrackedGuest('soft-dirty', async ({ guest, region, tracker }) => {
      await toPromise<void>((done) => guest.pause(done));
      const pageCount = region.sizeBytes / region.pageBytes;
      await scanned(tracker, createPageSet(pageCount));
      const unmapped = unmappedPages(guest.process.pid, Number(guest.process.address), pageCount);
      assert.ok(unmapped.length > 100, `${unmapped.length} pages have no bit`);
      const before = digestPages(region, 0, pageCount);
      // Write through our own mapping, which sets no soft-dirty bit in the guest's.
      fillRegionWithTestPages(region, 1, 0);
      const dirty = createPageSet(pageCount);
      await scanned(tracker, dirty);
      const changed = new Set(changedPages(before, digestPages(region, 0, pageCount)));
      assert.deepEqual(
        unmapped.filter((page) => !(changed.has(page) && dirty.has(page))),
        [],
      );
      assert.equal((await scanned(tracker, createPageSet(pageCount))).dirtyPages, 0);
    }),
);

test('a scan leaves a stopped process stopped and a running one running', { timeout }, () =>
  withTrackedGuest('soft-dirty', async ({ guest, region, tracker }) => {
    const found = createPageSet(region.sizeBytes / region.pageBytes);
    await scanned(tracker, found);
    const operations = async () =>
      (await toPromise<{ operations: number } | null>((done) => guest.workload(done)))?.operations;
    const before = (await operations()) ?? 0;
    while (((await operations()) ?? 0) === before);
    await toPromise<void>((done) => freeze(guest.reference, done));
    await scanned(tracker, found);
    assert.ok(allThreadsStopped(guest.reference), 'what was frozen runs after a scan');
    found.clear();
    assert.equal((await scanned(tracker, found)).dirtyPages, 0, 'a frozen guest writes nothing');
  }),
);

/** Pages without an entry in the process's page table: bit 63 of its pagemap. */
function unmappedPages(pid: number, address: number, pageCount: number): readonly number[] {
  const entries = Buffer.alloc(pageCount * 8);
  const pagemap = openSync(`/proc/${pid}/pagemap`, 'r');
  readSync(pagemap, entries, 0, entries.length, (address / 4096) * 8);
  closeSync(pagemap);
  return Array.from({ length: pageCount }, (_, page) => page).filter(
    (page) => ((entries[page * 8 + 7] ?? 0) & 0x80) === 0,
  );
}
