/** The directory in which libvirt creates RAM files. `bin/mount-ram.sh` makes it a tmpfs. */
import { existsSync, lstatSync, readdirSync, statfsSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { BackingDirectory } from '../../../ports/libvirt/memory.ts';
import { attempt } from '../../../util/steps.ts';

export const TMPFS = 0x01021994;
const BLOCK_BYTES = 512;

/** libvirt uses a subdirectory of a `memory_backing_dir` that is configured. */
export function backingPath(read: (path: string) => string | null): string {
  const settings = read('/etc/libvirt/qemu.conf') ?? '';
  const configured = /^\s*memory_backing_dir\s*=\s*["'](.+?)["']/m.exec(settings)?.[1];
  return configured === undefined
    ? '/var/lib/libvirt/qemu/ram'
    : resolve('/', configured, 'libvirt/qemu');
}

export function backingDirectory(path: string): BackingDirectory {
  let existing = path;
  while (!existsSync(existing)) existing = dirname(existing);
  const { type, bavail, bsize } = statfsSync(existing);
  if (type !== TMPFS) return { path, freeBytes: null };
  return { path, freeBytes: Math.max(0, bavail * bsize - untouchedBytes(`${path}/`)) };
}

/** The RAM that other domains have not touched yet, and may at any time. */
function untouchedBytes(path: string): number {
  // Each entry is tried alone, because a domain that stops meanwhile must not hide the others.
  const counted = attempt(() => {
    const entry = lstatSync(path);
    if (!entry.isDirectory()) return Math.max(0, entry.size - entry.blocks * BLOCK_BYTES);
    return readdirSync(path).reduce((sum, name) => sum + untouchedBytes(join(path, name)), 0);
  });
  return counted.ok ? counted.value : 0;
}
