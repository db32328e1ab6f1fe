/**
 * Applies the file and record changes that the disk rules in `protocols/vmm/disks` have decided.
 */
import type { Closable } from '../../../ports/vmm/disk-host.ts';
import type { ImageStore } from '../../../ports/vmm/disk-images.ts';
import type { ImageChange, RecordWrite } from '../../../protocols/vmm/disks/records.ts';
import type { Completion } from '../../../util/errors.ts';
import { attempt } from '../../../util/steps.ts';

/** Throws at the first change that fails. */
export function applyImageChanges(store: ImageStore, changes: readonly ImageChange[]): void {
  for (const change of changes) applyChange(store, change);
}

/**
 * For a paused VM: writes the records that `computeWrites` returns, together and without blocking.
 */
export function writeRecords(
  { records }: ImageStore,
  computeWrites: () => readonly RecordWrite[],
  done: Completion<void>,
): Closable | null {
  const recordsOutcome = attempt(() => computeWrites().map(({ record }) => record));
  if (recordsOutcome.ok) return records.writeAll(recordsOutcome.value, done);
  done(recordsOutcome);
  return null;
}

function applyChange({ files, records }: ImageStore, change: ImageChange): void {
  switch (change.type) {
    case 'writeRecord':
      return records.write(change.record);
    case 'removeRecord':
      return records.remove(change.file);
    case 'createDirectory':
      return records.createDirectory(change.vm);
    case 'createFile':
      return files.create(change.file);
    case 'resizeFile':
      return files.resize(change.file, change.sizeBytes);
    case 'removeFile':
      return files.remove(change.file);
  }
}
