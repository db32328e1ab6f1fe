/** Lists qcow2 overlays by their headers. Neither QEMU nor a disk knows where its overlays are. */

import { constants } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { filePathOfImageName } from '../../../../protocols/vmm/disks/image-names.ts';
import { nullIfAbsentOrDenied } from '../../../storage/failed-reads.ts';
import { type OpenFile, storage, withFile } from '../../../storage/storage.ts';
import { resolveImagePath } from '../../inventory.ts';

const QCOW2_MAGIC = 0x514649fb;
/** The backing file's name is in the first cluster. */
const HEADER_BYTES_MAX = 2 ** 21;
const BACKING_NAME_BYTES_MAX = 1023;
/** Bounds the wait of a VM whose disk lies in a directory with a large tree below it. */
const TREE_ENTRIES_MAX = 4096;
const NO_IMAGE_TREE_PATTERN = /^\/(?:$|(?:dev|proc|sys)(?:\/|$))/;

/** qcow2 images that have a backing file, with that file. */
export type BackingFileByOverlay = ReadonlyMap<string, string>;

export async function listOverlays(directory: string): Promise<BackingFileByOverlay> {
  const images = new Map<string, string>();
  for (const name of await storage.readdir(directory)) {
    const file = join(directory, name);
    const backing = await backingFileOf(file).catch(() => rereadBackingFile(file));
    if (backing) images.set(file, backing);
  }
  return images;
}

/**
 * The overlays in and below `roots`. Directories that changed last come first, because a new overlay
 * is in one of those. What cannot be read is left out: it need not be this VM's storage at all.
 */
export async function listOverlaysBelow(roots: readonly string[]): Promise<BackingFileByOverlay> {
  const images = new Map<string, string>();
  const seen = new Set<string>();
  const directories: { readonly path: string; readonly mtimeMs: number }[] = [];
  const visit = async (path: string, statOf: typeof storage.stat): Promise<void> => {
    if (seen.has(path) || NO_IMAGE_TREE_PATTERN.test(path)) return;
    seen.add(path);
    const stats = await statOf(path);
    if (stats.isDirectory()) directories.push({ path, mtimeMs: stats.mtimeMs });
    const backing = stats.isFile() && (await readBackingFile(path));
    if (backing) images.set(path, backing);
  };
  await Promise.allSettled(roots.map((root) => visit(resolve(root), storage.stat)));
  for (;;) {
    const directory = directories.sort((a, b) => a.mtimeMs - b.mtimeMs).pop()?.path;
    if (directory === undefined) return images;
    for (const name of await storage.readdir(directory).catch(() => [])) {
      if (seen.size >= TREE_ENTRIES_MAX) return images;
      await visit(join(directory, name), storage.lstat).catch(() => {});
    }
  }
}

/** Another NFS client may just have deleted the file. One that stays unreadable may be an overlay. */
function rereadBackingFile(file: string): Promise<string | null> {
  return backingFileOf(file).catch((error) => nullIfAbsentOrDenied(error, file));
}

async function backingFileOf(file: string): Promise<string | null> {
  return (await storage.lstat(file)).isFile() ? readBackingFile(file) : null;
}

/** Null unless `file` is a qcow2 image with a backing file. */
export function readBackingFile(file: string): Promise<string | null> {
  return withFile(file, constants.O_RDONLY, async (image) => {
    const header = await readPadded(image, 0, 20);
    const length = Math.min(header.readUInt32BE(16), BACKING_NAME_BYTES_MAX);
    if (header.readUInt32BE(0) !== QCOW2_MAGIC || length === 0) return null;
    const offset = Number(header.readBigUInt64BE(8));
    // The first bytes of a raw disk are its guest's, and must not keep its neighbours from starting.
    if (offset > HEADER_BYTES_MAX) return null;
    const name = await readPadded(image, offset, length);
    return resolveImagePath(filePathOfImageName(name.toString()), dirname(file));
  });
}

/** What lies beyond the end of the file reads as zeros. */
export async function readPadded(
  image: OpenFile,
  offset: number,
  sizeBytes: number,
): Promise<Buffer> {
  return Buffer.concat([await storage.read(image, offset, sizeBytes)], sizeBytes);
}
