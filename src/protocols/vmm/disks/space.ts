/**
 * The space for incoming disks. Running migrations and the agent's own data come first, then a new
 * migration, and last the partial images of failed ones.
 */

import type {
  ImageFileQueries,
  ReadOnlyImageStore,
  StoredImageRecord,
  TargetImage,
} from '../../../ports/vmm/disk-images.ts';
import type { DiskSpace } from '../../../ports/warnings.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { formatBytes } from '../../../util/units.ts';
import { wasNeverComplete } from './records.ts';

/** What images leave free of the data directory's file system, so that the agent can write its log. */
const AGENT_SPACE_RESERVE = { share: 0.1, bytesMax: 2 ** 30 };

export interface DiskSpaceContext extends ReadOnlyImageStore {
  readonly vm: string;
  /** The targets of other migrations. The space that they still need is not free. */
  readonly otherMigrationTargets?: readonly TargetImage[];
}

/** The space on the file system of a target. */
interface FileSystemSpace {
  readonly fileSystem: number;
  readonly directory: string;
  readonly freeBytes: number;
  readonly agentReserveBytes: number;
}

/**
 * Returns the partial images to delete so that the targets fit, adding up those that share a file
 * system. Throws `ERR_DWCP_NO_ROOM` if that is not enough.
 */
export function selectImagesToReclaim(
  targets: readonly TargetImage[],
  view: DiskSpaceContext,
): readonly StoredImageRecord[] {
  const { files, otherMigrationTargets = [] } = view;
  const imagesToDelete = new Set<StoredImageRecord>();
  let partialImages: readonly StoredImageRecord[] | undefined;
  for (const [index, target] of targets.entries()) {
    if (!takesSpace(target, files)) continue;
    const space = fileSystemSpaceFor(target.file, view);
    const neededBytes = bytesNeededOn(space, targets.slice(0, index + 1), files);
    const reservedBytes = bytesNeededOn(space, otherMigrationTargets, files);
    let availableBytes = space.freeBytes - space.agentReserveBytes - reservedBytes;
    if (neededBytes <= Math.max(0, availableBytes)) continue;
    partialImages ??= abandonedImages([...targets, ...otherMigrationTargets], view);
    for (const partial of partialImages.filter(({ file }) => isOnFileSystem(space, file, files))) {
      if (neededBytes <= availableBytes) break;
      imagesToDelete.add(partial);
      availableBytes += usedBytesOf([partial], files);
    }
    if (neededBytes > availableBytes) throw noSpaceError(target, space, neededBytes, reservedBytes);
  }
  return [...imagesToDelete];
}

/** What the targets need in the data directory, and what they could get there at most. */
export function dataDirectorySpace(
  targets: readonly TargetImage[],
  view: DiskSpaceContext,
): DiskSpace {
  const { files, records, vm, otherMigrationTargets = [] } = view;
  const space = fileSystemSpaceFor(`${records.directoryOf(vm)}/image`, view);
  const partialImages = abandonedImages([...targets, ...otherMigrationTargets], view);
  const reclaimableImages = partialImages.filter(({ file }) => isOnFileSystem(space, file, files));
  const unavailableBytes =
    space.agentReserveBytes + bytesNeededOn(space, otherMigrationTargets, files);
  return {
    neededBytes: bytesNeededOn(space, targets, files),
    roomBytes: Math.max(
      0,
      space.freeBytes + usedBytesOf(reclaimableImages, files) - unavailableBytes,
    ),
  };
}

/**
 * Throws if an image has grown from `usedBytes` while half of the agent's own space is gone. The
 * guest may write more than was reserved, compressed images expand, and other programs write too.
 */
export function checkAgentSpaceReserve(
  target: TargetImage,
  usedBytes: number,
  view: DiskSpaceContext,
): void {
  if (!takesSpace(target, view.files)) return;
  const { directory, freeBytes, agentReserveBytes } = fileSystemSpaceFor(target.file, view);
  if (freeBytes >= agentReserveBytes / 2 || usedBytesOf([target], view.files) <= usedBytes) return;
  const what = `the destination ran out of space for disk "${target.disk.name}": ${formatBytes(freeBytes)} are left in ${directory}, which its agent needs for its own data`;
  throw new DwcpError('ERR_DWCP_NO_ROOM', what, { hint: noSpaceHintFor(target) });
}

/**
 * Whether the partial image of a failed migration takes more space than it leaves to others, once
 * `imagesToDelete` are gone.
 */
export function isPartialImageTooLarge(
  target: TargetImage,
  view: DiskSpaceContext,
  imagesToDelete: readonly TargetImage[] = [],
): boolean {
  const { files } = view;
  if (!wasNeverComplete(target) || !takesSpace(target, files)) return false;
  const space = fileSystemSpaceFor(target.file, view);
  const deletedHere = imagesToDelete.filter(({ file }) => isOnFileSystem(space, file, files));
  const freeBytes = space.freeBytes + usedBytesOf(deletedHere, files);
  return usedBytesOf([target], files) > freeBytes - space.agentReserveBytes;
}

/** The partial images of a failed migration to delete. The largest go first, so that fewer do. */
export function selectTooLargeImages(
  targets: readonly TargetImage[],
  view: DiskSpaceContext,
): readonly TargetImage[] {
  const bytesOf = (target: TargetImage): number => usedBytesOf([target], view.files);
  const imagesToDelete: TargetImage[] = [];
  for (const target of [...targets].sort((a, b) => bytesOf(b) - bytesOf(a)))
    if (isPartialImageTooLarge(target, view, imagesToDelete)) imagesToDelete.push(target);
  return imagesToDelete;
}

export function usedBytesOf(images: readonly { file: string }[], files: ImageFileQueries): number {
  return images.reduce((sum, { file }) => sum + (files.inspect(file)?.usedBytes ?? 0), 0);
}

/** The partial images in the data directory that nobody has touched since, oldest first. */
function abandonedImages(
  activeTargets: readonly TargetImage[],
  { files, records }: DiskSpaceContext,
): StoredImageRecord[] {
  const used = new Set(activeTargets.map(({ file }) => files.identityOf(file)));
  return records
    .all()
    .filter(({ vm, file, state, isAbandoned, identity, writtenMs }) => {
      const isPartialInDataDirectory =
        state === 'arriving' && file.startsWith(`${records.directoryOf(vm)}/`);
      if (!isPartialInDataDirectory || !isAbandoned || used.has(identity)) return false;
      const imageInfo = files.identityOf(file) === identity ? files.inspect(file) : null;
      return imageInfo?.isBusy === false && imageInfo.writtenMs === writtenMs;
    })
    .sort((a, b) => a.writtenMs - b.writtenMs);
}

function fileSystemSpaceFor(
  file: string,
  { files, records, vm }: DiskSpaceContext,
): FileSystemSpace {
  const { sizeBytes, ...space } = files.freeSpaceFor(file);
  const holdsAgentData = isOnFileSystem(space, records.directoryOf(vm), files);
  const reserveBytes = Math.min(
    AGENT_SPACE_RESERVE.bytesMax,
    Math.ceil(sizeBytes * AGENT_SPACE_RESERVE.share),
  );
  return { ...space, agentReserveBytes: holdsAgentData ? reserveBytes : 0 };
}

function isOnFileSystem(
  { fileSystem }: Pick<FileSystemSpace, 'fileSystem'>,
  file: string,
  files: ImageFileQueries,
): boolean {
  return files.freeSpaceFor(file).fileSystem === fileSystem;
}

function bytesNeededOn(
  space: FileSystemSpace,
  targets: readonly TargetImage[],
  files: ImageFileQueries,
): number {
  return targets
    .filter((target) => takesSpace(target, files) && isOnFileSystem(space, target.file, files))
    .reduce((sum, target) => sum + remainingGrowthBytes(target, files), 0);
}

function takesSpace({ file, hasMedium }: TargetImage, files: ImageFileQueries): boolean {
  return !hasMedium && !files.isDevice(file);
}

/** By how much the target's file will still grow. */
function remainingGrowthBytes(target: TargetImage, files: ImageFileQueries): number {
  const { disk, base, holds } = target;
  // On a deeper base, the layers between it and the top are written too.
  const needsOnlyTop = holds === 'departure' || (base !== null && base === disk.bases[0]);
  const wantedBytes = needsOnlyTop ? disk.topBytes : disk.usedBytes;
  return Math.max(0, wantedBytes - usedBytesOf([target], files));
}

function noSpaceError(
  target: TargetImage,
  space: FileSystemSpace,
  neededBytes: number,
  reserved: number,
): DwcpError {
  const { directory, freeBytes, agentReserveBytes } = space;
  const others = reserved > 0 ? `, and other migrations need ${formatBytes(reserved)} of that` : '';
  const reserveText =
    agentReserveBytes > 0
      ? `; the agent keeps ${formatBytes(agentReserveBytes)} for its own data`
      : '';
  const what = `not enough disk space on the destination: with disk "${target.disk.name}" the VM needs ${formatBytes(neededBytes)} in ${directory}, where ${formatBytes(freeBytes)} are free${others}${reserveText}`;
  return new DwcpError('ERR_DWCP_NO_ROOM', what, { hint: noSpaceHintFor(target) });
}

function noSpaceHintFor({ disk }: TargetImage): string {
  return `Free space there, or choose another path: ${shell`--disk ${disk.name}=PATH`}.`;
}
