/**
 * The real implementation of `ImageFiles`: inspects, creates and removes disk images on this host.
 */
import {
  appendFileSync,
  close,
  existsSync,
  ftruncate,
  lstatSync,
  openSync,
  realpathSync,
  rmSync,
  statfsSync,
  statSync,
  truncateSync,
} from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { syncPaths } from '../../../../native.ts';
import type {
  FoundImage,
  FreeSpace,
  ImageFiles,
  ImageFingerprints,
} from '../../../../ports/vmm/disk-images.ts';
import { filePathOfImageName } from '../../../../protocols/vmm/disks/image-names.ts';
import type { Completion } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import {
  fileIdentityOf,
  fingerprintOfImage,
  inspectImage,
  isDevice,
  isOnNetworkStorage,
} from '../../../image-files.ts';

export const REAL_IMAGE_FILE_OPERATIONS: ImageFiles = {
  inspect,
  identityOf: fileIdentityOf,
  identityOrRealPathOf,
  isDevice: (file) => isDevice(filePathOfImageName(file)),
  writtenMs: (file) => statSync(file).mtimeMs,
  inodeOf,
  isOnNetworkStorage,
  whyCannotCreate: unusableImagePathReason,
  freeSpaceFor,
  sample: (files, done) => completeFromPromise(() => readImageFingerprints(files), done),
  create: (file) => appendFileSync(file, '', { mode: 0o600 }),
  syncParentDirectory: (file, done) => completeFromPromise(() => syncPaths([dirname(file)]), done),
  resize: (file, sizeBytes) => truncateSync(file, sizeBytes),
  empty,
  isFreeingSpaceFor,
  remove: (file) => rmSync(file, { force: true }),
};

/** The files that are being emptied, by identity. Reading one could block until it is empty. */
const emptyingImages = new Map<string | null, { found: FoundImage; fileSystem: number }>();
/** One file is emptied at a time, because the log needs the thread pool too. */
let lastEmptying: Promise<void> = Promise.resolve();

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
  const fd = openSync(file, 'r+');
  if (identity !== null && found !== null)
    emptyingImages.set(identity, { found: { ...found, isBusy: true }, fileSystem });
  const emptying = lastEmptying
    .then(() => promisify(ftruncate)(fd, 0))
    .finally(() => promisify(close)(fd));
  lastEmptying = emptying.catch(() => {});
  completeFromPromise(
    () => emptying,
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
    join(existsSync(directory) ? realpathSync(directory) : directory, basename(file))
  );
}

function inodeOf(file: string): string | null {
  if (!file.startsWith('/')) return null;
  const stat = statSync(file, { bigint: true, throwIfNoEntry: false });
  return stat?.isFile() ? String(stat.ino) : null;
}

function unusableImagePathReason(file: string, isOperatorChosenPath: boolean): string | null {
  if (isOperatorChosenPath && !statSync(dirname(file), { throwIfNoEntry: false })?.isDirectory()) {
    return 'there is no such directory';
  }
  if (lstatSync(file, { throwIfNoEntry: false })) return 'it is neither a file nor a block device';
  // Never create a file under /dev: a mistyped volume name would end up in RAM and vanish at the
  // next reboot.
  return /^\/dev\/(?!shm\/)/.test(identityOrRealPathOf(file)) ? 'there is no such device' : null;
}

function freeSpaceFor(file: string): FreeSpace {
  let directory = dirname(file);
  while (!existsSync(directory)) directory = dirname(directory);
  const { bavail, blocks, bsize } = statfsSync(directory);
  const fileSystem = statSync(directory).dev;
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
