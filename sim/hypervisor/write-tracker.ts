/** The simulated implementation of `DirtyTracker`. */
import type { DirtyTracker } from '../../src/ports/memory.ts';
import type { GuestProcess } from './guest-process.ts';
import { living } from './host-guests.ts';
import type { SimPageSet } from './memory.ts';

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
