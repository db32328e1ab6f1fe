/** Finds an overlay that has later writes than its disk, because the VM ended before dwcp saw a snapshot. */

import { constants } from 'node:fs';
import { dirname, isAbsolute, resolve } from 'node:path';
import { nullIfAbsentOrDenied } from '../../../storage/failed-reads.ts';
import { storage, withFile } from '../../../storage/storage.ts';
import { listOverlays, listOverlaysBelow, readPadded } from './overlay-search.ts';

/** Covers a disk of 64 TiB at the default cluster size. */
const L1_TABLE_BYTES_MAX = 2 ** 20;

export interface OverlayPlaces {
  /** The VM's declared disks and directories. */
  readonly declared: readonly string[];
  /** The host's, from `imageDirectoriesOf`. */
  readonly imageDirectories: readonly string[];
}

/**
 * The topmost overlay that holds data and was written after `disk`, or null. It looks beside the
 * VM's disks, below them, and in the host's image directories. `unused` overlays do not count.
 */
export async function findNewerOverlay(
  disk: string,
  { declared, imageDirectories }: OverlayPlaces,
  unused: readonly string[] = [],
): Promise<string | null> {
  const base = await storage.stat(disk).catch(nullIfAbsentOrDenied);
  if (!base?.isFile()) return null;
  const names = new Set([resolve(disk), await storage.realpath(disk)]);
  const directories = await diskDirectoriesOf([...names, ...declared]);
  const images: [string, string][] = [];
  for (const directory of directories)
    images.push(...((await listOverlays(directory).catch(nullIfAbsentOrDenied)) ?? []));
  images.push(...(await listOverlaysBelow([...directories, ...imageDirectories])));
  // A set also visits what is added during the loop, and ends a chain that loops.
  const chain = new Set(names);
  for (const lowerImage of chain)
    for (const [file, backing] of images)
      if (backing === lowerImage && !unused.includes(file)) chain.add(file);
  for (const file of [...chain].slice(names.size).reverse())
    if (await hasDataAndChangedSince(file, base.mtimeMs).catch(nullIfAbsentOrDenied)) return file;
  return null;
}

/** The directories that a definition's disks name: each is one itself, or lies in one. */
async function diskDirectoriesOf(declaredDisks: readonly string[]): Promise<readonly string[]> {
  const directories = new Set<string>();
  for (const path of declaredDisks.filter(isAbsolute)) {
    const stats = await storage.stat(path).catch(nullIfAbsentOrDenied);
    if (stats?.isDirectory()) directories.add(resolve(path));
    else if (stats === null || stats.isFile()) directories.add(dirname(resolve(path)));
  }
  return [...directories];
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
