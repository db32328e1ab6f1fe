/**
 * The state changes of a disk image's record, each a list of steps that are applied in order. A
 * record is made durable before its image is written or left behind, so an agent may die between
 * any two steps.
 *
 * - `reserveImage` reserves an image for an incoming disk by marking it `arriving`. After a failure,
 *   `undoImageReservation` or `keepImageForRetry` follows.
 * - `markImagesCurrent` marks an image as `here` when the VM runs with it, also after an aborted migration.
 * - `markImagesOutdated` marks it as `left` when the VM migrates away.
 */
import type {
  ImageFileQueries,
  ImageRecord,
  ReadOnlyImageStore,
  RecordedImages,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isReadOnly } from './copied-disks.ts';

/**
 * Identifies a migration in an image's record. `epoch` is the ownership epoch that the VM gets at
 * the destination.
 */
export type MigrationIdentity = Pick<ImageRecord, 'vm' | 'migrationId' | 'epoch'>;

export type RecordWrite = { readonly type: 'writeRecord'; readonly record: ImageRecord };
export type ImageChange =
  | RecordWrite
  | { readonly type: 'createDirectory'; readonly vm: string }
  | { readonly type: 'removeRecord'; readonly file: string }
  | { readonly type: 'removeFile'; readonly file: string };

/** A reservation also creates and resizes files. */
export type ReservationChange =
  | ImageChange
  | { readonly type: 'createFile'; readonly file: string }
  | { readonly type: 'resizeFile'; readonly file: string; readonly sizeBytes: number };

type ImageChanges = readonly ImageChange[];

/**
 * Reserves an image for an incoming disk, creating the file if needed. The image is recorded as
 * incomplete before the first block is written, because from then on it is inconsistent.
 */
export function reserveImage(
  target: TargetImage,
  migration: MigrationIdentity,
  files: ImageFileQueries,
): readonly ReservationChange[] {
  const { disk, file, holds } = target;
  if (holds === 'medium') return [];
  if (holds !== 'zeros' || files.isDevice(file)) return [arrivingRecordWrite(target, migration, 0)];
  const emptyImageChanges: readonly ReservationChange[] = [
    { type: 'createDirectory', vm: migration.vm },
    { type: 'createFile', file },
    arrivingRecordWrite(target, migration, 0),
    { type: 'resizeFile', file, sizeBytes: 0 },
  ];
  if (disk.format !== 'raw') return emptyImageChanges;
  return [...emptyImageChanges, { type: 'resizeFile', file, sizeBytes: disk.sizeBytes }];
}

/**
 * Releases the image reserved for a migration that failed before any block arrived: restores its
 * previous record, or deletes it if it was new.
 */
export function undoImageReservation(
  { file, holds, record }: TargetImage,
  files: ImageFileQueries,
): ImageChanges {
  if (holds === 'medium') return [];
  const removeRecordChange: ImageChange = { type: 'removeRecord', file };
  if (holds !== 'zeros')
    return [record === null ? removeRecordChange : { type: 'writeRecord', record }];
  // Delete a newly created file and its record. A block device keeps its record as incomplete,
  // because a new image header may already have been written to it.
  return files.isDevice(file) ? [] : [removeRecordChange, { type: 'removeFile', file }];
}

/**
 * Keeps the image of a failed migration, so that a retry sends only the missing blocks. A partial
 * one may be deleted for its space later.
 */
export function keepImageForRetry(
  target: TargetImage,
  migration: MigrationIdentity,
  files: ImageFileQueries,
  isPartial = false,
): ImageChanges {
  if (target.holds === 'medium') return [];
  const { type, record } = arrivingRecordWrite(target, migration, files.writtenMs(target.file));
  // An overwritten image of the operator's, or of an earlier stay, is not dwcp's to delete.
  const isAbandoned = isPartial && wasNeverComplete(target);
  return [{ type, record: { ...record, ...(isAbandoned && { isAbandoned }) } }];
}

/** Whether the image never held more than a part of a copy. */
export function wasNeverComplete({ holds, record }: TargetImage): boolean {
  return holds === 'zeros' || (record?.state === 'arriving' && record.isAbandoned === true);
}

/** Deletes a partial image. Empty it first, because a record cannot be written to a full disk. */
export function deletePartialImage(file: string): ImageChanges {
  return [
    { type: 'removeRecord', file },
    { type: 'removeFile', file },
  ];
}

/** Marks the images that the VM runs with as current. Its other images on this host stay stale. */
export function markImagesCurrent(
  vm: string,
  filesInUse: readonly string[],
  { records, files }: ReadOnlyImageStore,
): readonly RecordWrite[] {
  const recordsToMark = records
    .recordsOfFiles(filesInUse, vm)
    .filter(({ state }) => state !== 'here');
  return recordsToMark.map((record) => {
    // For a read-only image, store the modification time now, so that a later migration can tell
    // whether the file was changed. Writable images get that time when the VM migrates away.
    const shouldStoreMtime = record.isReadOnly === true && files.identityOf(record.file) !== null;
    const writtenMs = shouldStoreMtime ? files.writtenMs(record.file) : record.writtenMs;
    return { type: 'writeRecord', record: { ...record, state: 'here', writtenMs } };
  });
}

/**
 * Marks the source's writable images as out of date, once the VM is frozen for switchover. The
 * marks must be durable before the destination may commit.
 */
export function markImagesOutdated(
  disks: readonly CopiedDisk[],
  migration: MigrationIdentity,
  files: ImageFileQueries,
): readonly RecordWrite[] {
  return disks
    .filter((disk) => !isReadOnly(disk))
    .map(({ name, file, format, sizeBytes }) => {
      const image = { disk: name, file, format, sizeBytes, writtenMs: files.writtenMs(file) };
      return { type: 'writeRecord', record: { ...migration, ...image, state: 'left' } };
    });
}

/**
 * Throws if one of the files lacks writes: by default, an image that its VM migrated away from or
 * that arrived only partly.
 */
export function checkImagesCurrent(
  records: RecordedImages,
  filesInUse: readonly string[],
  states: readonly ImageRecord['state'][] = ['left', 'arriving'],
): void {
  const stale = records.recordsOfFiles(filesInUse).find(({ state }) => states.includes(state));
  if (stale === undefined) return;
  const { file, vm, disk, state, epoch, path } = stale;
  const what =
    state === 'left'
      ? `"${vm}" migrated away and took its disk "${disk}" along, so later writes are missing from this file (epoch ${epoch})`
      : `disk "${disk}" of "${vm}" was only partly copied`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', `${file} is out of date: ${what}`, {
    hint: `Start the VM where it is now, or migrate it here. If no newer copy is left, remove ${path} to use this image as it is.`,
  });
}

function arrivingRecordWrite(
  { disk, file, label }: TargetImage,
  migration: MigrationIdentity,
  writtenMs: number,
): RecordWrite {
  const { name, format, sizeBytes } = disk;
  const image = { disk: name, file, format, sizeBytes, label, isReadOnly: isReadOnly(disk) };
  return { type: 'writeRecord', record: { ...migration, ...image, state: 'arriving', writtenMs } };
}
