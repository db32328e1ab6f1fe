/**
 * Applies the file and record changes that the disk rules in `protocols/vmm/disks` have decided.
 */
import type { ImageStore } from '../../../ports/vmm/disk-images.ts';
import type { ImageChange } from '../../../protocols/vmm/disks/records.ts';

/** Throws at the first change that fails. */
export function applyChanges(store: ImageStore, changes: readonly ImageChange[]): void {
  for (const change of changes) apply(store, change);
}

function apply({ files, records }: ImageStore, change: ImageChange): void {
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
