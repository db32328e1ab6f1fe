import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as delay } from 'node:timers/promises';
import { memoryGuest } from '../../src/hypervisors/memory/handle.ts';
import { mapGuestMemory } from '../../src/hypervisors/memory/memory.ts';
import type { NativeMemoryGuest } from '../../src/hypervisors/memory/process.ts';
import {
  createDirtyTracker,
  createPageSet,
  digestPages,
  type NativeRegion,
} from '../../src/native.ts';
import type { DirtyTracker, DirtyTrackingBackend } from '../../src/ports/memory.ts';
import { PAGE_DIGEST_BYTES } from '../../src/ports/memory.ts';
import { toPromise } from '../../src/util/promised.ts';
import { scanned } from '../util/scanned.ts';
import { until } from '../util/until.ts';

const MEMORY_BYTES = 32 * 2 ** 20;
const PAGES = MEMORY_BYTES / 4096;
const WRITES_FOR_MS = 300;

export interface TrackedGuest {
  readonly guest: NativeMemoryGuest;
  readonly region: NativeRegion;
  readonly tracker: DirtyTracker;
}

/** A guest that writes 20 MiB a second, and the tracker of its writes. */
export async function withTrackedGuest(
  backend: DirtyTrackingBackend,
  work: (tracked: TrackedGuest) => Promise<void>,
): Promise<void> {
  const dataDir = mkdtempSync(join(tmpdir(), 'dwcp-tracker-'));
  const options = { name: 'tracked', memoryBytes: MEMORY_BYTES, dirtyBytesPerSec: 20 * 2 ** 20 };
  const guest = (await memoryGuest(options).open({ dataDir })) as NativeMemoryGuest;
  const region = mapGuestMemory(guest.process);
  try {
    const address = BigInt(guest.process.address);
    const tracker = createDirtyTracker({ backend, pid: guest.process.pid, address, region });
    try {
      assert.equal(tracker.backend, backend);
      await work({ guest, region, tracker });
    } finally {
      tracker.close();
    }
  } finally {
    region.close();
    await toPromise<void>((done) => guest.kill(done));
    rmSync(dataDir, { recursive: true, force: true });
  }
}

/** The conformance suite that every dirty-tracking back-end available on this kernel must pass. */
export function dirtyTrackerConformance(backend: DirtyTrackingBackend): void {
  const timeout = 120_000;

  test(`${backend} misses no page that a guest wrote`, { timeout }, () =>
    withTrackedGuest(backend, async ({ guest, region, tracker }) => {
      const dirty = createPageSet(PAGES);
      assert.equal(
        (await scanned(tracker, dirty)).dirtyPages,
        PAGES,
        'the first scan returns every page',
      );
      await toPromise<void>((done) => guest.pause(done));
      dirty.clear();
      await scanned(tracker, dirty);
      const before = digestPages(region, 0, PAGES);
      await toPromise<void>((done) => guest.unfreeze(done));
      await delay(WRITES_FOR_MS);
      await until(() => hasWritten(region, before), 'the guest writes', { everyMs: WRITES_FOR_MS });
      await toPromise<void>((done) => guest.pause(done));
      dirty.clear();
      await scanned(tracker, dirty);
      const changed = changedPages(before, digestPages(region, 0, PAGES));
      const missed = changed.filter((page) => !dirty.has(page));
      assert.deepEqual(missed, [], 'pages that were written and not found');
      assert.ok(changed.length > 100, `the guest wrote (${changed.length} pages)`);
      // A page that the kernel moves or reclaims during a scan may count as written.
      const rescan = async () => (await scanned(tracker, createPageSet(PAGES))).dirtyPages;
      const counts = [await rescan(), await rescan(), await rescan()];
      assert.ok(Math.max(...counts) < 10, `a scan reports a write only once: ${counts}`);
      assert.equal(Math.min(...counts), 0, 'a parked guest writes nothing');
    }),
  );

  test(`${backend} misses no write that happens during a scan`, { timeout }, () =>
    withTrackedGuest(backend, async ({ guest, region, tracker }) => {
      const dirty = createPageSet(PAGES);
      await scanned(tracker, dirty);
      await toPromise<void>((done) => guest.pause(done));
      dirty.clear();
      await scanned(tracker, dirty);
      dirty.clear();
      const before = digestPages(region, 0, PAGES);
      await toPromise<void>((done) => guest.unfreeze(done));
      // All scans in this period add to one set, so a changed page that is missing from it was lost
      // between two scans.
      const endMs = performance.now() + WRITES_FOR_MS;
      while (performance.now() < endMs || !hasWritten(region, before)) {
        await scanned(tracker, dirty);
        await delay(0);
      }
      await toPromise<void>((done) => guest.pause(done));
      await scanned(tracker, dirty);
      const changed = changedPages(before, digestPages(region, 0, PAGES));
      assert.deepEqual(
        changed.filter((page) => !dirty.has(page)),
        [],
        'pages that no scan found',
      );
      assert.ok(changed.length > 100, `the guest wrote (${changed.length} pages)`);
    }),
  );

  // The rehash back-end reads only the memory, which outlives the process, so it cannot notice the
  // exit.
  if (backend === 'rehash') return;
  test(`${backend} fails a scan after the tracked process has exited`, { timeout }, () =>
    withTrackedGuest(backend, async ({ guest, tracker }) => {
      await scanned(tracker, createPageSet(PAGES));
      await toPromise<void>((done) => guest.kill(done));
      await assert.rejects(scanned(tracker, createPageSet(PAGES)), { code: 'ERR_DWCP_NATIVE' });
    }),
  );
}

/** Checks for actual writes, because a stalled guest writes nothing however long the test waits. */
function hasWritten(region: NativeRegion, before: Uint8Array): boolean {
  return changedPages(before, digestPages(region, 0, PAGES)).length > 100;
}

export function changedPages(before: Uint8Array, now: Uint8Array): readonly number[] {
  const bytes = PAGE_DIGEST_BYTES;
  return Array.from({ length: before.length / bytes }, (_, page) => page).filter(
    (page) =>
      Buffer.compare(
        before.subarray(page * bytes, (page + 1) * bytes),
        now.subarray(page * bytes, (page + 1) * bytes),
      ) !== 0,
  );
}
