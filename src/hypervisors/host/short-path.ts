/**
 * A Unix socket path is limited to 107 bytes, so a long data directory is reached through a short
 * symlink.
 */
import { createHash } from 'node:crypto';
import { lstatSync, mkdirSync, readlinkSync, symlinkSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';

const SOCKET_PATH_BYTES_MAX = 107;
/** It is in memory, and only this user can write there. Like the VMs it lasts until the host reboots. */
export const MEMORY_DIRECTORY: string =
  process.getuid?.() === 0 ? '/run/dwcp-data' : `/run/user/${process.getuid?.()}/dwcp-data`;

/**
 * Returns a short symlink to `dataDir`, or `dataDir` itself if `longestSocketSubpath` fits below it
 * or no symlink can be created.
 */
export function shortenViaSymlink(dataDir: string, longestSocketSubpath: string): string {
  if (Buffer.byteLength(join(dataDir, longestSocketSubpath)) <= SOCKET_PATH_BYTES_MAX)
    return dataDir;
  const target = resolve(dataDir);
  const link = join(
    MEMORY_DIRECTORY,
    createHash('sha256').update(target).digest('hex').slice(0, 16),
  );
  try {
    mkdirSync(MEMORY_DIRECTORY, { recursive: true, mode: 0o700 });
    if (lstatSync(link, { throwIfNoEntry: false }) === undefined) symlinkSync(target, link);
    return link;
  } catch {
    // The symlink could not be created. The long path still works for any socket whose full path
    // fits the length limit.
    return dataDir;
  }
}

/** The inverse of {@link shortenViaSymlink}: resolves the short symlink in a path. */
export function expandShortSymlink(path: string): string {
  if (!path.startsWith(`${MEMORY_DIRECTORY}/`)) return path;
  const [link = '', ...remainingSegments] = relative(MEMORY_DIRECTORY, path).split('/');
  return join(readlinkSync(join(MEMORY_DIRECTORY, link)), ...remainingSegments);
}
