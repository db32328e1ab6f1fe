/**
 * Applies the file and record changes that the disk rules in `protocols/vmm/disks` have decided.
 */
import type { Closable } from '../../../ports/vmm/disk-host.ts';
import type { ImageStore } from '../../../ports/vmm/disk-images.ts';
import {
  deletePartialImage,
  type ImageChange,
  type RecordWrite,
} from '../../../protocols/vmm/disks/records.ts';
import type { Completion } from '../../../util/errors.ts';
import { attempt, callWithThrowAsFailure } from '../../../util/steps.ts';
import { forAllDisksSettled } from './fan-out.ts';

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

/** Freeing the blocks of a large image takes seconds, so that part runs off the event loop. */
export function deletePartialImages(
  store: ImageStore,
  images: readonly { readonly file: string }[],
  done: Completion<void>,
): void {
  forAllDisksSettled(images, ({ file }, deleted) => emptyAndDelete(store, file, deleted), done);
}

function emptyAndDelete(store: ImageStore, file: string, done: Completion<void>): void {
  emptyImage(store, file, (emptied) => {
    if (!emptied.ok) return done(emptied);
    done(attempt(() => applyImageChanges(store, emptied.value ? deletePartialImage(file) : [])));
  });
}

/** Empties an image off the event loop. Answers false if it was replaced or written meanwhile. */
export function emptyImage({ files }: ImageStore, file: string, done: Completion<boolean>): void {
  const identity = attempt(() => files.identityOf(file));
  if (!identity.ok) return done(identity);
  const isUntouched = (): boolean =>
    files.identityOf(file) === identity.value && files.inspect(file)?.fileBytes === 0;
  callWithThrowAsFailure<void>(
    (emptied) => files.empty(file, emptied),
    (outcome) => done(outcome.ok ? attempt(isUntouched) : outcome),
  );
}

function applyChange({ files, records }: ImageStore, change: ImageChange): void {
  switch (change.type) {
    case 'writeRecord':
      return records.write(change.record);
    case 'removeRecord':
      return records.remove(change.file);
    case 'createDirectory':
      return records.createDirectory(change.vm);
    case 'removeFile':
      return files.remove(change.file);
  }
}
