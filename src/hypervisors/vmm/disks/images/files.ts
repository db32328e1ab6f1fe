/**
 * The real implementation of `ImageFiles`: inspects, creates and removes disk images on this host.
 */

import { constants } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import type {
  FoundImage,
  FreeSpace,
  IdentifiedFile,
  ImageFiles,
  ImageFingerprints,
} from '../../../../ports/vmm/disk-images.ts';
import type { Completion } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import { nullIfAbsentOrDenied } from '../../../storage/failed-reads.ts';
import {
  fileIdentityOf,
  fingerprintOfImage,
  imageStatusOf,
  inspectImage,
  isNetworkFileSystem,
} from '../../../storage/image-files.ts';
import { nullUnlessHung, storage, withFile } from '../../../storage/storage.ts';

export const REAL_IMAGE_FILE_OPERATIONS: ImageFiles = {
  ask: {
    inspect: answering(inspect),
    identityOf: answering((file: string) => fileIdentityOf(file)),
    identityOrRealPathOf: answering(identityOrRealPathOf),
    fileBytes: answering(
      async (file: string) => (await imageStatusOf(file, nullIfAbsentOrDenied))?.size ?? 0,
    ),
    writtenMs: answering(async (file: string) => (await storage.stat(file)).mtimeMs),
    inodeOf: answering(inodeOf),
    isOnNetworkStorage: answering((file: string) => storage.statfs(file).then(isNetworkFileSystem)),
    whyCannotCreate: answering(unusableImagePathReason),
    freeSpaceFor: answering(freeSpaceFor),
    isFreeingSpaceFor: answering(isFreeingSpaceFor),
  },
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
  empty: answering(empty),
  remove: answering(storage.remove),
};

/** Its `identityOf` also fails if the storage reports an error. */
export const STRICT_IMAGE_FILE_OPERATIONS: ImageFiles = {
  ...REAL_IMAGE_FILE_OPERATIONS,
  ask: {
    ...REAL_IMAGE_FILE_OPERATIONS.ask,
    identityOf: answering((file: string) => fileIdentityOf(file, nullIfAbsentOrDenied)),
  },
};

/** The files that are being emptied, by identity, as they were before. Reading one could block until it is empty. */
const emptyingImages = new Map<
  string | null,
  Promise<readonly [FoundImage | null, FreeSpace] | null>
>();

function answering<Args extends unknown[], T>(
  work: (...args: Args) => Promise<T>,
): (...args: [...Args, Completion<T>]) => void {
  return (...args) =>
    completeFromPromise(() => work(...(args.slice(0, -1) as Args)), args.at(-1) as Completion<T>);
}

async function inspect(file: string): Promise<FoundImage | null> {
  const emptying =
    emptyingImages.size > 0 ? await emptyingImages.get(await fileIdentityOf(file)) : null;
  return emptying?.[0] ? { ...emptying[0], isBusy: true } : inspectImage(file);
}

async function isFreeingSpaceFor(file: string): Promise<boolean> {
  if (emptyingImages.size === 0) return false;
  const { fileSystem } = await freeSpaceFor(file);
  const emptying = await Promise.all(emptyingImages.values());
  return emptying.some((each) => each?.[1].fileSystem === fileSystem);
}

async function empty({ file, identity }: IdentifiedFile): Promise<void> {
  const before = Promise.all([inspectImage(file), freeSpaceFor(file)]).catch(() => null);
  emptyingImages.set(identity, before);
  try {
    if ((await before)?.[0] === null) return;
    await withFile(file, constants.O_RDWR, async (image) => {
      if ((await fileIdentityOf(`/proc/self/fd/${image.fd}`)) === identity)
        await storage.ftruncate(image, 0);
    });
  } finally {
    emptyingImages.delete(identity);
  }
}

async function identityOrRealPathOf(file: string): Promise<string> {
  const identity = await fileIdentityOf(file);
  if (identity !== null) return identity;
  const directory = await storage.realpath(dirname(file)).catch(nullUnlessHung);
  return join(directory ?? dirname(file), basename(file));
}

async function inodeOf(file: string): Promise<string | null> {
  if (!file.startsWith('/')) return null;
  const identity = await storage.identify(file).catch(nullIfAbsentOrDenied);
  return identity?.isFile() ? String(identity.ino) : null;
}

async function unusableImagePathReason(
  file: string,
  isOperatorChosenPath: boolean,
): Promise<string | null> {
  if (isOperatorChosenPath && !(await storage.statIfPresent(dirname(file)))?.isDirectory()) {
    return 'there is no such directory';
  }
  if (await storage.lstatIfPresent(file)) return 'it is neither a file nor a block device';
  // Never create a file under /dev: a mistyped volume name would end up in RAM and vanish at the
  // next reboot.
  return /^\/dev\/(?!shm\/)/.test(await identityOrRealPathOf(file))
    ? 'there is no such device'
    : null;
}

async function freeSpaceFor(file: string): Promise<FreeSpace> {
  const directory = await storage.nearestExisting(dirname(file));
  const { bavail, blocks, bsize } = await storage.statfs(directory);
  const fileSystem = Number((await storage.identify(directory)).dev);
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
