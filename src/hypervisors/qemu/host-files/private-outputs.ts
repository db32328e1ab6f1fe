/** Keeps the files that a VM writes as private on this host as they were at its source. */

import { constants } from 'node:fs';
import type { SourcePermissions } from '../../../ports/qemu/process-setup.ts';
import { nullUnlessHung, storage } from '../../storage/storage.ts';

const SHARED_READ_WRITE_BITS = 0o066;

/** The bits that a umask needs, so that none of these logs and recordings is created wider. */
export function umaskForOutputs(files: readonly string[], permissions: SourcePermissions): number {
  return files.reduce((umask, file) => umask | deniedBitsOf(file, permissions), 0);
}

/** A log that is left from an earlier stay is appended to, so no umask applies to it. */
export async function narrowExistingOutputs(
  files: readonly string[],
  permissions: SourcePermissions,
): Promise<void> {
  for (const file of files) {
    const deniedBits = deniedBitsOf(file, permissions);
    if (deniedBits === 0) continue;
    // If the file cannot be opened, QEMU creates it or says why it cannot.
    const handle = await storage
      .open(file, constants.O_NOFOLLOW | constants.O_NONBLOCK)
      .catch(nullUnlessHung);
    if (handle === null) continue;
    try {
      const stats = await storage.fstat(handle);
      const excessBits = stats.mode & deniedBits;
      if (stats.isFile() && excessBits !== 0)
        await storage.fchmod(handle, stats.mode & ~excessBits);
    } finally {
      await storage.close(handle);
    }
  }
}

/** A recording that continues in PATH.1 takes after PATH. */
function deniedBitsOf(file: string, permissions: SourcePermissions): number {
  const source = permissions[file] ?? permissions[file.replace(/\.\d+$/, '')];
  return source === undefined ? 0 : ~source.mode & SHARED_READ_WRITE_BITS;
}
