/** Limits and helpers for the disks that a migration copies. */
import type { DiskDescription } from '../../../ports/hypervisor.ts';
import type { DiskTransferOptions } from '../../../ports/vmm/disk-host.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import { diskTransferId } from '../../migration/page-space.ts';
import { pagesTransferId } from '../transfer-ids.ts';

export const BLOCK_BYTES = 4096;
export function isReadOnly({ likeness }: CopiedDisk): boolean {
  return likeness !== null;
}

export function blockCountOf({ sizeBytes }: DiskDescription): number {
  return Math.ceil(sizeBytes / BLOCK_BYTES);
}

/**
 * The transfer id and parameters for the disk at `index`. The index after the last disk is used for
 * the signal that tells the destination to start hashing its existing images.
 */
export function transferOptionsForDisk(
  {
    link,
    transferId,
    epoch,
    digestKey,
    profile = 'v3',
  }: Omit<DiskTransferOptions, 'memoryTransfer'>,
  index: number,
): DiskTransferOptions {
  const memoryTransfer = { transferId: pagesTransferId(transferId), epoch };
  return {
    link,
    transferId: diskTransferId(transferId, index),
    epoch,
    digestKey,
    profile,
    memoryTransfer,
  };
}
