/** The simulated implementation of `DirtyTracker`. */
import type { DirtyTracker } from '../../src/ports/memory.ts';
import type { GuestProcess } from './guest-process.ts';
import { living } from './host-guests.ts';
import type { SimPageSet } from './memory.ts';

const SLICES = 3;

export function trackWrites(process: GuestProcess): DirtyTracker {
  const { memory } = living(process);
  memory.restartTracking();
  return {
    backend: 'pagemap-scan',
    scan: (into) => {
      living(process).catchUp();
      memory.scan(into as SimPageSet);
      return { dirtyPages: into.size(), elapsedUs: 0 };
    },
    close: () => {},
  };
}

/** Like the tracker of a real QEMU, this one can begin slice by slice. */
export function trackWritesInSlices(process: GuestProcess): DirtyTracker {
  const tracker = trackWrites(process);
  const { memory } = process;
  let trackedPages = 0;
  return {
    ...tracker,
    trackNextSlice: (into) => {
      living(process).catchUp();
      const firstPage = trackedPages;
      trackedPages = Math.min(memory.pageCount, firstPage + Math.ceil(memory.pageCount / SLICES));
      memory.scan(into as SimPageSet, firstPage, trackedPages);
    },
  };
}
