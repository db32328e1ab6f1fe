/** Finds the qcow2 overlays of a disk by their headers. Neither QEMU nor the disk knows where they are. */

import { constants } from 'node:fs';
import { dirname, isAbsolute, join, resolve } from 'node:path';
import { nullIfAbsentOrDenied } from '../../../storage/failed-reads.ts';
import { type OpenFile, storage, withFile } from '../../../storage/storage.ts';

const QCOW2_MAGIC = 0x514649fb;
/** The backing file's name is in the first cluster. */
const HEADER_BYTES_MAX = 2 ** 21;
const BACKING_NAME_BYTES_MAX = 1023;
/** Covers a disk of 64 TiB at the default cluster size. */
const L1_TABLE_BYTES_MAX = 2 ** 20;

/** Each qcow2 image in a directory that has a backing file, with that file. */
export type BackingFileByOverlay = ReadonlyMap<string, string>;

/** The directories that a definition's disks name: each is one itself, or lies in one. */
export async function diskDirectoriesOf(
  declaredDisks: readonly string[],
): Promise<readonly string[]> {
  const directories = new Set<string>();
  for (const path of declaredDisks.filter(isAbsolute)) {
    const stats = await storage.stat(path).catch(nullIfAbsentOrDenied);
    if (stats?.isDirectory()) directories.add(resolve(path));
    else if (stats === null || stats.isFile()) directories.add(dirname(resolve(path)));
  }
  return [...directories];
}

/** As {@link findNewerOverlayAmong}, beside `disk` and beside the VM's other declared disks. */
export async function findNewerOverlay(
  disk: string,
  declaredDisks: readonly string[] = [],
): Promise<string | null> {
  const target = await storage.realpath(disk).catch(nullIfAbsentOrDenied);
  if (target === null) return null;
  return findNewerOverlayAmong(
    await diskDirectoriesOf([resolve(disk), target, ...declaredDisks]),
    disk,
  );
}

/** The topmost overlay that holds data and was written after `disk`, or null. */
export async function findNewerOverlayAmong(
  directories: readonly string[],
  disk: string,
): Promise<string | null> {
  const base = await storage.stat(disk).catch(nullIfAbsentOrDenied);
  if (!base?.isFile()) return null;
  const names = new Set([resolve(disk), await storage.realpath(disk)]);
  const images: [string, string][] = [];
  for (const directory of directories)
    images.push(...((await listOverlays(directory).catch(nullIfAbsentOrDenied)) ?? []));
  // A set also visits what is added during the loop, and ends a chain that loops.
  const chain = new Set(names);
  for (const lowerImage of chain)
    for (const [file, backing] of images) if (backing === lowerImage) chain.add(file);
  for (const file of [...chain].slice(names.size).reverse())
    if (await hasDataAndChangedSince(file, base.mtimeMs).catch(nullIfAbsentOrDenied)) return file;
  return null;
}

/** An image without data has only zeros in its L1 table, the top level of its cluster map. */
function hasDataAndChangedSince(file: string, sinceMs: number): Promise<boolean> {
  return withFile(file, constants.O_RDONLY, async (image) => {
    if ((await storage.fstat(image)).mtimeMs < sinceMs) return false;
    const header = await readPadded(image, 0, 48);
    const length = header.readUInt32BE(36) * 8;
    if (length > L1_TABLE_BYTES_MAX) return true;
    const offset = Number(header.readBigUInt64BE(40));
    const table = await readPadded(image, offset, length);
    return !table.equals(Buffer.alloc(length));
  });
}

/** Another NFS client may just have deleted the file. One that stays unreadable may be an overlay. */
function rereadBackingFile(file: string): ReturnType<typeof backingFileOf> {
  return backingFileOf(file).catch((error) => nullIfAbsentOrDenied(error, file));
}

export async function listOverlays(directory: string): Promise<BackingFileByOverlay> {
  const images = new Map<string, string>();
  for (const name of await storage.readdir(directory)) {
    const file = join(directory, name);
    const backing = await backingFileOf(file).catch(() => rereadBackingFile(file));
    if (backing) images.set(file, backing);
  }
  return images;
}

/** Null unless `file` is a qcow2 image with a backing file. */
async function backingFileOf(file: string): Promise<string | null> {
  if (!(await storage.lstat(file)).isFile()) return null;
  return withFile(file, constants.O_RDONLY, async (image) => {
    const header = await readPadded(image, 0, 20);
    const length = Math.min(header.readUInt32BE(16), BACKING_NAME_BYTES_MAX);
    if (header.readUInt32BE(0) !== QCOW2_MAGIC || length === 0) return null;
    const offset = Number(header.readBigUInt64BE(8));
    // The first bytes of a raw disk are its guest's, and must not keep its neighbours from starting.
    if (offset > HEADER_BYTES_MAX) return null;
    const name = await readPadded(image, offset, length);
    return resolve(dirname(file), name.toString());
  });
}

/** What lies beyond the end of the file reads as zeros. */
async function readPadded(image: OpenFile, offset: number, sizeBytes: number): Promise<Buffer> {
  return Buffer.concat([await storage.read(image, offset, sizeBytes)], sizeBytes);
}
