/** The local disk image of the demo's Linux VM. */
import { randomBytes } from 'node:crypto';
import { truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

const MIB = 2 ** 20;
const DISK_BYTES = 256 * MIB;
/**
 * How much of the disk image is filled. The data is random, so that compression cannot shrink the
 * transfer.
 */
const RANDOM_FILL_BYTES = 64 * MIB;

/**
 * Kernel arguments for the guest's workload: how much of the disk to write and check, and how much
 * to keep in the page cache.
 */
export const DISK_WORKLOAD_KERNEL_ARGS: string = `dwcp.disk=${4 * MIB} dwcp.disk-cached=${16 * MIB}`;

/** Creates the image, and returns the QEMU arguments that attach it as block node `disk0` and device `vda`. */
export function createDemoDiskArguments(directory: string): readonly string[] {
  const filename = join(directory, 'disk.raw');
  writeFileSync(filename, randomBytes(RANDOM_FILL_BYTES), { flag: 'wx', mode: 0o600 });
  truncateSync(filename, DISK_BYTES);
  const file = { driver: 'file', filename, discard: 'unmap' };
  const node = { driver: 'raw', 'node-name': 'disk0', discard: 'unmap', file };
  return ['-blockdev', JSON.stringify(node), '-device', 'virtio-blk-pci,drive=disk0,id=vda'];
}
