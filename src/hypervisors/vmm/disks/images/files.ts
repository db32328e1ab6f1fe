/**
 * The real implementation of `ImageFiles`: inspects, creates and removes disk images on this host.
 */

import { constants } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type {
  FoundImage,
  FreeSpace,
  ImageFiles,
  ImageFingerprints,
} from '../../../../ports/vmm/disk-images.ts';
import { filePathOfImageName } from '../../../../protocols/vmm/disks/image-names.ts';
import type { Completion } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import { readOrNull } from '../../../storage/failed-reads.ts';
import {
  fileIdentityOf,
  fingerprintOfImage,
  inspectImage,
  isDevice,
  isNetworkFileSystem,
} from '../../../storage/image-files.ts';
import { blockingStorage, storage } from '../../../storage/storage.ts';

export const REAL_IMAGE_FILE_OPERATIONS: ImageFiles = {
  inspect,
  identityOf: fileIdentityOf,
  identityOrRealPathOf,
  isDevice: (file) => isDevice(filePathOfImageName(file)),
  writtenMs: (file) => blockingStorage.stat(file).mtimeMs,
  inodeOf,
  isOnNetworkStorage: (file) => isNetworkFileSystem(blockingStorage.statfs(file)),
  whyCannotCreate: unusableImagePathReason,
  freeSpaceFor,
  sample: (files, done) => completeFromPromise(() => readImageFingerprints(files), done),
  create: (file, done) =>
    completeFromPromise(
      () => storage.open(file, constants.O_WRONLY | constants.O_CREAT, 0o600).then(storage.close),
      done,
    ),
  syncParentDirectory: (file, done) =>
    completeFromPromise(() => storage.syncPath(dirname(file)), done),
  resize: (file, sizeBytes, done) =>
    completeFromPromise(() => storage.truncate(file, sizeBytes), done),
  empty,
  isFreeingSpaceFor,
  remove: (file) => blockingStorage.remove(file),
};

/** The files that are being emptied, by identity. Reading one could block until it is empty. */
const emptyingImages = new Map<string | null, { found: FoundImage; fileSystem: number }>();

function inspect(file: string): FoundImage | null {
  const emptying = emptyingImages.size > 0 ? emptyingImages.get(fileIdentityOf(file)) : null;
  return emptying?.found ?? inspectImage(file);
}

function isFreeingSpaceFor(file: string): boolean {
  return [...emptyingImages.values()].some(
    ({ fileSystem }) => fileSystem === freeSpaceFor(file).fileSystem,
  );
}

function empty(file: string, done: Completion<void>): void {
  const [identity, found] = [fileIdentityOf(file), inspect(file)];
  const { fileSystem } = freeSpaceFor(file);
  // Opened at once, because the path may name another file later.
  const image = blockingStorage.open(file, constants.O_RDWR);
  if (identity !== null && found !== null)
    emptyingImages.set(identity, { found: { ...found, isBusy: true }, fileSystem });
  completeFromPromise(
    () => storage.ftruncate(image, 0).finally(() => storage.close(image)),
    (outcome) => {
      emptyingImages.delete(identity);
      done(outcome);
    },
  );
}

function identityOrRealPathOf(file: string): string {
  const directory = dirname(file);
  return (
    fileIdentityOf(file) ??
    join(
      blockingStorage.exists(directory) ? blockingStorage.realpath(directory) : directory,
      basename(file),
    )
  );
}

function inodeOf(file: string): string | null {
  if (!file.startsWith('/')) return null;
  const identity = readOrNull(() => blockingStorage.identify(file));
  return identity?.isFile() ? String(identity.ino) : null;
}

function unusableImagePathReason(file: string, isOperatorChosenPath: boolean): string | null {
  if (isOperatorChosenPath && !blockingStorage.statIfPresent(dirname(file))?.isDirectory()) {
    return 'there is no such directory';
  }
  if (blockingStorage.lstatIfPresent(file)) return 'it is neither a file nor a block device';
  // Never create a file under /dev: a mistyped volume name would end up in RAM and vanish at the
  // next reboot.
  return /^\/dev\/(?!shm\/)/.test(identityOrRealPathOf(file)) ? 'there is no such device' : null;
}

function freeSpaceFor(file: string): FreeSpace {
  const directory = blockingStorage.nearestExisting(dirname(file));
  const { bavail, blocks, bsize } = blockingStorage.statfs(directory);
  const fileSystem = Number(blockingStorage.stat(directory).dev);
  return { fileSystem, directory, freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
}

async function readImageFingerprints(files: readonly string[]): Promise<ImageFingerprints> {
  const fingerprints = new Map<string, string>();
  for (const file of new Set(files)) {
    const fingerprint = await fingerprintOfImage(file);
    if (fingerprint !== null) fingerprints.set(file, fingerprint);
  }
  return fingerprints;
}
