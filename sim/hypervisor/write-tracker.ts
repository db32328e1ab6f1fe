/** The simulated implementation of `DirtyTracker`. */
import type { DirtyTracker } from '../../src/ports/memory.ts';
import type { Completion } from '../../src/util/errors.ts';
import { attempt } from '../../src/util/steps.ts';
import type { GuestProcess } from './guest-process.ts';
import { type HostGuests, requireAlive } from './host-guests.ts';
import type { SimPageSet } from './memory.ts';

const SLICES = 3;
const SCAN_US = [1, 600] as const;

/** The guest goes on writing between a scan and its answer. */
function scanNow<T>(
  guests: HostGuests,
  process: GuestProcess,
  scan: () => T,
  done: Completion<T>,
): void {
  const outcome = attempt(() => {
    requireAlive(process).catchUp();
    return scan();
  });
  guests.later(SCAN_US, () => done(outcome));
}

export function trackWrites(guests: HostGuests, process: GuestProcess): DirtyTracker {
  const { memory } = requireAlive(process);
  memory.restartTracking();
  return {
    backend: 'pagemap-scan',
    scan: (into, _vm, done) =>
      scanNow(
        guests,
        process,
        () => {
          memory.scan(into as SimPageSet);
          return { dirtyPages: into.size(), elapsedUs: 0 };
        },
        done,
      ),
    close: () => {},
  };
}

/** Like the tracker of a real QEMU, this one can begin slice by slice, and skip holes. */
export function trackWritesInSlices(guests: HostGuests, process: GuestProcess): DirtyTracker {
  const { memory } = process;
  let trackedPages = 0;
  return {
    ...trackWrites(guests, process),
    trackNextSlice: (into, holes, done) =>
      scanNow(
        guests,
        process,
        () => {
          const firstPage = trackedPages;
          trackedPages = Math.min(
            memory.pageCount,
            firstPage + Math.ceil(memory.pageCount / SLICES),
          );
          memory.scan(into as SimPageSet, firstPage, trackedPages);
          if (holes === 'skip') into.exclude(memory.holes());
          const skippedPages = trackedPages - firstPage - into.size();
          return { skippedPages, pagesLeft: memory.pageCount - trackedPages };
        },
        done,
      ),
  };
}
