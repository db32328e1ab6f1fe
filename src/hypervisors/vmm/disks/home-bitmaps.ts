/**
 * Adds dirty bitmaps ("home bitmaps") that record the disk blocks written on this host, so that a
 * migration back to the previous host copies only those. Call after the VM has loaded and before it
 * runs.
 */
import type { Target } from '../../../ports/vmm/disk-images.ts';
import { ask, command, type Dialogue, offer } from '../../../protocols/vmm/dialogue.ts';
import { homeBitmap, mayHaveHomeBitmap, newBitmap } from '../../../protocols/vmm/disks/bitmaps.ts';
import { drivesIn } from '../inventory.ts';

export function* addHomeBitmaps(targets: readonly Target[], epoch: number): Dialogue<void> {
  const media = drivesIn(yield* ask('query-block'), '/').flatMap(({ medium }) => medium ?? []);
  for (const target of targets) {
    const medium = media.find(({ file, isReadOnly }) => file === target.file && !isReadOnly);
    if (medium === undefined || !mayHaveHomeBitmap(medium.format)) continue;
    const bitmap = newBitmap(medium, homeBitmap(target.disk.name, epoch));
    yield* offer(command('block-dirty-bitmap-add', bitmap));
  }
}
