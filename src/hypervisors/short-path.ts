/** The path of a unix socket has at most 107 bytes, so a long data directory is reached through a short link. */
import { createHash } from 'node:crypto';
import { lstatSync, mkdirSync, readlinkSync, symlinkSync } from 'node:fs';
import { join, relative, resolve } from 'node:path';

const SOCKET_PATH_BYTES_MAX = 107;
/** Nobody but this user writes there, and a link lasts until the host restarts, as the guests do. */
const LINKS =
  process.getuid?.() === 0 ? '/run/dwcp-data' : `/run/user/${process.getuid?.()}/dwcp-data`;

/** `dataDir` where `longestSocket` fits below it, or where this user has no place for links; else a link. */
export function shortPath(dataDir: string, longestSocket: string): string {
  if (Buffer.byteLength(join(dataDir, longestSocket)) <= SOCKET_PATH_BYTES_MAX) return dataDir;
  const target = resolve(dataDir);
  const link = join(LINKS, createHash('sha256').update(target).digest('hex').slice(0, 16));
  try {
    mkdirSync(LINKS, { recursive: true, mode: 0o700 });
    if (lstatSync(link, { throwIfNoEntry: false }) === undefined) symlinkSync(target, link);
    return link;
  } catch {
    // Guests whose own sockets fit must still be found.
    return dataDir;
  }
}

/** A path at or below a {@link shortPath}, by way of the data directory itself. */
export function longPath(path: string): string {
  if (!path.startsWith(`${LINKS}/`)) return path;
  const [link = '', ...below] = relative(LINKS, path).split('/');
  return join(readlinkSync(join(LINKS, link)), ...below);
}
