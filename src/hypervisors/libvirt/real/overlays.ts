/**
 * Finds an external snapshot that the log does not know, because it was taken while the agent was
 * down. Its overlay has the VM's last writes. libvirt puts an overlay beside its disk by default.
 */
import { open, readdir, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { staleDomain } from '../../../protocols/vms/domains/boot.ts';

const QCOW2_MAGIC = 0x514649fb;
const BACKING_NAME_BYTES_MAX = 1023;
/** QEMU flushes a disk once more after libvirt has created the overlay. */
const SLACK_MS = 60_000;

export async function refuseUnknownOverlays(vm: string, disks: readonly string[]): Promise<void> {
  for (const disk of disks) {
    const base = await stat(disk).catch(() => null);
    if (!base?.isFile()) continue;
    for (const entry of await readdir(dirname(disk), { withFileTypes: true })) {
      const file = join(dirname(disk), entry.name);
      if (!entry.isFile()) continue;
      const backing = await backingFileOf(file, base.mtimeMs - SLACK_MS).catch(() => null);
      if (backing !== resolve(disk)) continue;
      throw staleDomain(
        vm,
        `${file} is a snapshot on top of ${disk}, and may have the last writes of "${vm}"`,
      );
    }
  }
}

/** Null unless `file` is a qcow2 image with a backing file, and was written after `sinceMs`. */
async function backingFileOf(file: string, sinceMs: number): Promise<string | null> {
  const image = await open(file);
  try {
    if ((await image.stat()).mtimeMs < sinceMs) return null;
    const { buffer: header } = await image.read(Buffer.alloc(20), 0, 20, 0);
    const length = Math.min(header.readUInt32BE(16), BACKING_NAME_BYTES_MAX);
    if (header.readUInt32BE(0) !== QCOW2_MAGIC || length === 0) return null;
    const offset = Number(header.readBigUInt64BE(8));
    const { buffer: name } = await image.read(Buffer.alloc(length), 0, length, offset);
    return resolve(dirname(file), name.toString());
  } finally {
    await image.close();
  }
}
