/**
 * The state changes of an image's record, each a list of steps that are applied in order. A record
 * is made durable before its image is written or left behind, so an agent may die between any two
 * steps.
 *
 * - `claim` marks a target as `arriving`. After a failure, `unclaim` or `keepForRetry` follows.
 * - `settle` marks an image as `here` when the VM runs with it, also after an aborted migration.
 * - `depart` marks it as `left` when the VM migrates away.
 */
import type {
  ImageFacts,
  ImageRecord,
  ImageView,
  RecordedImages,
  Target,
} from '../../../ports/qemu/disk-images.ts';
import type { CopiedDisk } from '../../../ports/qemu/disk-terms.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isReadOnly } from './terms.ts';

/** `epoch` is the one under which the VM runs at the destination. */
export type MigrationName = Pick<ImageRecord, 'vm' | 'migrationId' | 'epoch'>;

export type ImageChange =
  | { readonly type: 'writeRecord'; readonly record: ImageRecord }
  | { readonly type: 'createDirectory'; readonly vm: string }
  | { readonly type: 'removeRecord' | 'createFile' | 'removeFile'; readonly file: string }
  | { readonly type: 'resizeFile'; readonly file: string; readonly sizeBytes: number };

type Changes = readonly ImageChange[];

/**
 * Reserves a target. The record is written before the first block, because from then on the image
 * is inconsistent.
 */
export function claim(target: Target, migration: MigrationName, files: ImageFacts): Changes {
  const { disk, file, holds } = target;
  if (holds === 'medium') return [];
  if (holds !== 'zeros' || files.isDevice(file)) return [arriving(target, migration, 0)];
  const emptied: Changes = [
    { type: 'createDirectory', vm: migration.vm },
    { type: 'createFile', file },
    arriving(target, migration, 0),
    { type: 'resizeFile', file, sizeBytes: 0 },
  ];
  if (disk.format !== 'raw') return emptied;
  return [...emptied, { type: 'resizeFile', file, sizeBytes: disk.sizeBytes }];
}

/** Undoes the claim of a migration that failed before any block arrived. */
export function unclaim({ file, holds, record }: Target, files: ImageFacts): Changes {
  if (holds === 'medium') return [];
  const forgotten: ImageChange = { type: 'removeRecord', file };
  if (holds !== 'zeros') return [record === null ? forgotten : { type: 'writeRecord', record }];
  // A device may have a new header already, so its record has to stay.
  return files.isDevice(file) ? [] : [forgotten, { type: 'removeFile', file }];
}

/** Keeps the partial image of a failed migration, so that a retry sends only the missing blocks. */
export function keepForRetry(target: Target, migration: MigrationName, files: ImageFacts): Changes {
  return target.holds === 'medium'
    ? []
    : [arriving(target, migration, files.writtenMs(target.file))];
}

/** Marks the images that the VM runs with as current. Its other images on this host stay stale. */
export function settle(
  vm: string,
  used: readonly string[],
  { records, files }: ImageView,
): Changes {
  const unsettled = records.about(used, vm).filter(({ state }) => state !== 'here');
  return unsettled.map((record) => {
    // A read-only copy is never marked as `left`, so store its modification time now, to detect
    // later writes.
    const isTimed = record.isReadOnly === true && files.identityOf(record.file) !== null;
    const writtenMs = isTimed ? files.writtenMs(record.file) : record.writtenMs;
    return { type: 'writeRecord', record: { ...record, state: 'here', writtenMs } };
  });
}

/** Marks the images of a frozen source stale. The marks must be durable before the destination may commit. */
export function depart(
  disks: readonly CopiedDisk[],
  migration: MigrationName,
  files: ImageFacts,
): Changes {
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
export function refuseStale(
  records: RecordedImages,
  used: readonly string[],
  states: readonly ImageRecord['state'][] = ['left', 'arriving'],
): void {
  const stale = records.about(used).find(({ state }) => states.includes(state));
  if (stale === undefined) return;
  const { file, vm, disk, state, epoch, path } = stale;
  const what =
    state === 'left'
      ? `"${vm}" migrated away under epoch ${epoch} and took its disk "${disk}" along`
      : `disk "${disk}" of "${vm}" was only partly copied`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', `${file} is out of date: ${what}`, {
    hint: `Start the VM where it is now, or migrate it here. If no newer copy is left, remove ${path} to use this image as it is.`,
  });
}

function arriving(
  { disk, file }: Target,
  migration: MigrationName,
  writtenMs: number,
): ImageChange {
  const { name, format, sizeBytes } = disk;
  const image = { disk: name, file, format, sizeBytes, isReadOnly: isReadOnly(disk) };
  return { type: 'writeRecord', record: { ...migration, ...image, state: 'arriving', writtenMs } };
}
