import type { DirtyScan, DirtyTracker, PageSet } from '../../src/ports/memory.ts';
import { promised } from '../../src/util/promised.ts';

export function scanned(
  tracker: DirtyTracker,
  into: PageSet,
  vm: 'running' | 'paused' = 'running',
): Promise<DirtyScan> {
  return promised((done) => tracker.scan(into, vm, done));
}
