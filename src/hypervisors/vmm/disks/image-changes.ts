/**
 * Applies the file and record changes that the disk rules in `protocols/vmm/disks` have decided.
 */

import type { Closable } from '../../../ports/vmm/disk-host.ts';
import type {
  IdentifiedFile,
  IdentifiedImageRecord,
  ImageStore,
  ReadOnlyImageStore,
  StoredImageRecord,
} from '../../../ports/vmm/disk-images.ts';
import {
  deletePartialImage,
  type ImageChange,
  markImagesCurrent,
  type RecordWrite,
} from '../../../protocols/vmm/disks/records.ts';
import type { Completion } from '../../../util/errors.ts';
import { call, runStepsWithoutClock, type Steps } from '../../../util/steps.ts';
import { type Decision, decide } from './decide.ts';
import { forAllDisksSettled } from './fan-out.ts';

/** A change for which nothing more must be asked. */
type PlannedChange =
  | { readonly type: 'writeRecord'; readonly record: IdentifiedImageRecord }
  | { readonly type: 'removeRecord'; readonly record: StoredImageRecord }
  | Extract<ImageChange, { readonly type: 'createDirectory' | 'removeFile' }>;

/** Fails at the first change that does. */
export function* applyImageChanges(
  store: ImageStore,
  decision: Decision<readonly ImageChange[]>,
): Steps<void> {
  const planned = yield* decide(store, (view) => planChanges(view, decision(view)));
  yield* applyPlannedChanges(store, planned);
}

/** For a paused VM: writes the records together, and without blocking. */
export function writeRecords(
  store: ImageStore,
  decision: Decision<readonly RecordWrite[]>,
  done: Completion<void>,
): Closable {
  let isClosed = false;
  let writing: Closable | null = null;
  const identify = decide(store, (view) =>
    decision(view).map(({ record }) => view.records.identify(record)),
  );
  runStepsWithoutClock(identify, (records) => {
    if (isClosed) return;
    if (records.ok) writing = store.records.writeAll(records.value, done);
    else done(records);
  });
  return {
    close: () => {
      isClosed = true;
      writing?.close();
    },
  };
}

/** Records that the VM runs with these files. Usually that is known, and no storage is asked. */
export function* recordImagesInUse(
  store: ImageStore,
  vm: string,
  files: readonly string[],
): Steps<void> {
  const stale = store.records.of(vm).filter(({ state }) => state !== 'here');
  if (stale.length === 0) return;
  // A migration that begins while the storage is asked keeps its marks.
  const wasStale = ({ record }: RecordWrite): boolean =>
    stale.some(
      ({ file, migrationId }) => file === record.file && migrationId === record.migrationId,
    );
  yield* applyImageChanges(store, (view) => markImagesCurrent(vm, files, view).filter(wasStale));
}

export function deletePartialImages(
  store: ImageStore,
  images: readonly IdentifiedFile[],
  done: Completion<void>,
): void {
  forAllDisksSettled(
    images,
    (image, deleted) => runStepsWithoutClock(emptyAndDelete(store, image), deleted),
    done,
  );
}

function* emptyAndDelete(store: ImageStore, image: IdentifiedFile): Steps<void> {
  if (yield* emptyImage(store, image))
    yield* applyImageChanges(store, () => deletePartialImage(image.file));
}

/** Returns false if the image was replaced or written meanwhile. */
export function* emptyImage(store: ImageStore, { file, identity }: IdentifiedFile): Steps<boolean> {
  yield* call<void>((done) => store.files.empty({ file, identity }, done));
  return yield* decide(
    store,
    ({ files }) => files.identityOf(file) === identity && files.fileBytes(file) === 0,
  );
}

function planChanges(
  { records }: ReadOnlyImageStore,
  changes: readonly ImageChange[],
): readonly PlannedChange[] {
  return changes.flatMap((change): readonly PlannedChange[] => {
    if (change.type === 'writeRecord')
      return [{ ...change, record: records.identify(change.record) }];
    if (change.type !== 'removeRecord') return [change];
    return records
      .recordsOfFiles([change.file])
      .map((record) => ({ type: 'removeRecord', record }));
  });
}

function* applyPlannedChanges(
  { files, records }: ImageStore,
  changes: readonly PlannedChange[],
): Steps<void> {
  for (const change of changes) {
    if (change.type === 'writeRecord') records.write(change.record);
    else if (change.type === 'removeRecord') records.remove(change.record);
    else if (change.type === 'createDirectory') records.createDirectory(change.vm);
    else yield* call<void>((done) => files.remove(change.file, done));
  }
}
