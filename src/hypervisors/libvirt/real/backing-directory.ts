/** The directory in which libvirt creates RAM files. `bin/mount-ram.sh` makes it a tmpfs. */
import { existsSync, lstatSync, readdirSync, statfsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { RamBackingDirectory } from '../../../ports/libvirt/memory.ts';
import { attempt } from '../../../util/steps.ts';

export const TMPFS_MAGIC = 0x01021994;
const STAT_BLOCK_BYTES = 512;

/** libvirt uses a subdirectory of a `memory_backing_dir` that is configured. */
export function ramBackingPath(read: (path: string) => string | null): string {
  const settings = read('/etc/libvirt/qemu.conf') ?? '';
  const configured = /^\s*memory_backing_dir\s*=\s*["'](.+?)["']/m.exec(settings)?.[1];
  return configured === undefined
    ? '/var/lib/libvirt/qemu/ram'
    : resolve('/', configured, 'libvirt/qemu');
}

export function inspectBackingDirectory(path: string): RamBackingDirectory {
  let existingAncestor = path;
  while (!existsSync(existingAncestor)) existingAncestor = dirname(existingAncestor);
  const { type, bavail, bsize } = statfsSync(existingAncestor);
  if (type !== TMPFS_MAGIC) return { path, freeBytes: null };
  return { path, freeBytes: Math.max(0, bavail * bsize - unallocatedBytesUnder(`${path}/`)) };
}

/** The RAM that other domains have not touched yet, and may at any time. */
function unallocatedBytesUnder(path: string): number {
  // Each entry is tried alone, because a domain that stops meanwhile must not hide the others.
  const unallocatedBytesOutcome = attempt(() => {
    const entry = lstatSync(path);
    if (!entry.isDirectory()) return Math.max(0, entry.size - entry.blocks * STAT_BLOCK_BYTES);
    return readdirSync(path).reduce(
      (sum, name) => sum + unallocatedBytesUnder(join(path, name)),
      0,
    );
  });
  return unallocatedBytesOutcome.ok ? unallocatedBytesOutcome.value : 0;
}
