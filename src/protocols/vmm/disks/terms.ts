/** Limits and helpers for the disks that a migration copies. */
import type { DiskDescription } from '../../../ports/hypervisor.ts';
import type { Lane } from '../../../ports/vmm/disk-host.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-terms.ts';
import { diskTransferId } from '../../migration/page-space.ts';

export const BLOCK_BYTES = 4096;
export const COPIED_FORMATS = ['raw', 'qcow2'] as const;
/**
 * The largest disk that can be copied, 8 TiB. It is limited because block numbers have 32 bits on
 * the wire.
 */
export const DISK_BYTES_MAX: number = 2 ** 31 * BLOCK_BYTES;
export const BASES_MAX = 8;

export function isReadOnly({ likeness }: CopiedDisk): boolean {
  return likeness !== null;
}

export function pagesOf({ sizeBytes }: DiskDescription): number {
  return Math.ceil(sizeBytes / BLOCK_BYTES);
}

/**
 * The transfer id and parameters for the disk at `index`. The index after the last disk is used for
 * the signal that tells the destination to start hashing its existing images.
 */
export function laneOf(
  { link, transferId, epoch, digestKey, profile = 'v3' }: Lane,
  index: number,
): Lane {
  return { link, transferId: diskTransferId(transferId, index), epoch, digestKey, profile };
}
