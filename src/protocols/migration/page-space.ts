/**
 * Numbers all pages of a VM in one range for verification: first its memory, then each disk that
 * migrates with it. Like memory, each disk is sent in rounds, over a transfer of its own.
 */

import type { DiskDescription } from '../../ports/hypervisor.ts';
import { DISKS_MAX } from '../../ports/vmm/disk-parameters.ts';
import { assert } from '../../util/assert.ts';
import type { MigrationParameters } from './types.ts';
import { isLive } from './types.ts';

/**
 * Disk transfer ids start here. A migration id has 48 bits, and the first two ranges of that size
 * are used for memory and for QEMU's own stream.
 */
const DISK_TRANSFER_ID_BASE = 2 * 2 ** 48;
export interface PageRegion {
  /** Null for the range that covers the VM's memory. */
  readonly disk: DiskDescription | null;
  readonly firstPage: number;
  readonly endPage: number;
}

type MigrationSizes = Pick<MigrationParameters, 'memoryBytes' | 'pageBytes' | 'disks'>;

export function memoryPageCountOf({ memoryBytes, pageBytes }: MigrationSizes): number {
  return Math.ceil(memoryBytes / pageBytes);
}

export function pageRegionsOf(sizes: MigrationSizes): readonly PageRegion[] {
  const { pageBytes, disks = [] } = sizes;
  let endPage = memoryPageCountOf(sizes);
  const regions: PageRegion[] = [{ disk: null, firstPage: 0, endPage }];
  for (const disk of disks) {
    const firstPage = endPage;
    endPage += Math.ceil(disk.sizeBytes / pageBytes);
    regions.push({ disk, firstPage, endPage });
  }
  return regions;
}

/** The index of the range (the memory or one disk) that contains `page`. */
export function regionIndexAt(regions: readonly PageRegion[], page: number): number {
  const index = regions.findIndex(({ endPage }) => page < endPage);
  assert(index >= 0, 'the page is within the memory or a disk of the VM');
  return index;
}

export function pageCountOf(sizes: MigrationSizes): number {
  return pageRegionsOf(sizes).at(-1)?.endPage ?? 0;
}

/**
 * Where `strict` verification ends before the switchover. A running VM's disks follow afterwards,
 * because reading a whole disk would take too long during the downtime.
 */
export function strictEndPageOf(parameters: MigrationParameters): number {
  return isLive(parameters) ? memoryPageCountOf(parameters) : pageCountOf(parameters);
}

export function isVerifiedAfterResume(parameters: MigrationParameters): boolean {
  const { verify } = parameters;
  return verify === 'strict'
    ? strictEndPageOf(parameters) < pageCountOf(parameters)
    : verify === 'after';
}

/**
 * The parameters of a copy that has started over `attempt` times. It needs a transfer id of its
 * own, because chunks and acknowledgements of the abandoned copy may still be on the link.
 */
export function parametersForAttempt(
  parameters: MigrationParameters,
  attempt: number,
): MigrationParameters {
  if (attempt === 0) return parameters;
  return {
    ...parameters,
    transferId: (parameters.transferId + (attempt % 256) * 2 ** 40) % 2 ** 48,
  };
}

export function diskTransferId(transferId: number, index: number): number {
  assert(index <= DISKS_MAX, 'the index names a disk or the signal that starts the disk scans');
  return transferId + DISK_TRANSFER_ID_BASE + index * 2 ** 48;
}
