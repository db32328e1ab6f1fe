import type { DirtyScan, DirtyTracker, PageSet } from '../../src/ports/memory.ts';
import { toPromise } from '../../src/util/promised.ts';

export function scanned(
  tracker: DirtyTracker,
  into: PageSet,
  vm: 'running' | 'paused' = 'running',
): Promise<DirtyScan> {
  return toPromise((done) => tracker.scan(into, vm, done));
}
