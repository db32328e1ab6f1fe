/** Each QEMU that dwcp starts has a run directory under the data directory, for its sockets and its log. */

import { randomBytes } from 'node:crypto';
import { mkdirSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { DwcpError } from '../../util/errors.ts';
import { expandShortSymlink, shortenViaSymlink } from '../host/short-path.ts';

/** A placeholder for the VM's run directory, so that two QEMUs on one host never share a path. */
export const RUN_DIRECTORY_PLACEHOLDER = '@RUN@';

export function makeRunDirectory(dataDir: string): string {
  const path = join(guestsDirectory(dataDir), randomBytes(4).toString('hex'));
  try {
    mkdirSync(path, { recursive: true, mode: 0o700 });
  } catch (cause) {
    const errno = (cause as NodeJS.ErrnoException).code ?? 'error';
    throw new DwcpError('ERR_DWCP_STORAGE', `cannot create ${path}: ${errno}`, {
      hint: 'Check the free space and permissions of the data directory.',
      errno,
      cause,
    });
  }
  return path;
}

/** This can wait for a busy disk. It retries because a late record can appear meanwhile. */
export function removeRunDirectory(path: string): Promise<void> {
  return rm(path, { recursive: true, force: true, maxRetries: 3 });
}

/** The data directory that contains `runDirectory`. */
export function dataDirectoryOf(runDirectory: string): string {
  return expandShortSymlink(dirname(dirname(runDirectory)));
}

export function guestsDirectory(dataDir: string): string {
  return join(shortenViaSymlink(dataDir, 'qemu-guests/01234567/out-0123456789.c'), 'qemu-guests');
}
