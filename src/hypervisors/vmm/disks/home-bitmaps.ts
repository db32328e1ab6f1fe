/**
 * Adds dirty bitmaps ("home bitmaps") that record the disk blocks written on this host, so that a
 * migration back to the previous host copies only those. Call after the VM has loaded and before it
 * runs.
 */
import type { TargetImage } from '../../../ports/vmm/disk-images.ts';
import {
  addBitmapArguments,
  homeBitmapName,
  mayHaveHomeBitmap,
} from '../../../protocols/vmm/disks/bitmaps.ts';
import {
  command,
  type QmpSequence,
  runCommand,
  tryCommands,
} from '../../../protocols/vmm/qmp-sequence.ts';
import { parseDrives } from '../inventory.ts';

export function* addHomeBitmaps(targets: readonly TargetImage[], epoch: number): QmpSequence<void> {
  const media = parseDrives(yield* runCommand('query-block'), '/').flatMap(
    ({ medium }) => medium ?? [],
  );
  for (const target of targets) {
    const medium = media.find(({ file, isReadOnly }) => file === target.file && !isReadOnly);
    if (medium === undefined || !mayHaveHomeBitmap(medium.format)) continue;
    const bitmap = addBitmapArguments(medium, homeBitmapName(target.disk.name, epoch));
    yield* tryCommands(command('block-dirty-bitmap-add', bitmap));
  }
}
