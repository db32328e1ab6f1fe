/** Block devices as images. A device cannot grow, and is often larger than its disk, because LVM rounds sizes up. */
import { z } from 'zod';
import type { CopiedDisk } from '../disk-terms.ts';

/** The entries for a cluster take 10 bytes. The remainder and the spare clusters hold the upper tables and the header. */
const QCOW2 = { clusterBytes: 65_536, tableBytesPerCluster: 16, spareClusters: 8 };

const limitedDevice = z.strictObject({
  driver: z.literal('raw'),
  size: z.union([z.string(), z.number()]),
  file: z.strictObject({ driver: z.literal('host_device'), filename: z.string() }),
});

/** The size of a device that still holds the disk after the guest has written every block. */
export function deviceBytesFor(disk: CopiedDisk): number {
  if (disk.format === 'raw') return disk.sizeBytes;
  const clusterBytes = disk.clusterBytes ?? QCOW2.clusterBytes;
  const data = Math.ceil(disk.sizeBytes / clusterBytes);
  const tables = Math.ceil((data * QCOW2.tableBytesPerCluster) / clusterBytes);
  return (data + tables + QCOW2.spareClusters) * clusterBytes;
}

/** The path of a device that QEMU calls `json:{...}` only because of `size=`. Every other name stays unchanged. */
export function withoutSizeLimit(name: string): string {
  if (!name.startsWith('json:')) return name;
  try {
    return limitedDevice.parse(JSON.parse(name.slice('json:'.length))).file.filename;
  } catch {
    return name;
  }
}
