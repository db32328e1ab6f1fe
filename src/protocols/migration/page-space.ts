/**
 * All pages of a guest that are compared, in one row: those of its memory, then those of each disk that moves with
 * it. A disk is a further thing that is sent in rounds, and lands as a transfer of its own.
 */
import type { DiskDescription } from '../../ports/hypervisor.ts';
import { assert } from '../../util/assert.ts';
import type { MigrationTerms } from './types.ts';

/** Names of migrations have 48 bits, and each has a transfer for its memory and one for what QEMU says beside. */
const FIRST_DISK_TRANSFER = 2 * 2 ** 48;
export const DISKS_MAX = 16;

export interface Stretch {
  /** Null: memory. */
  readonly disk: DiskDescription | null;
  readonly firstPage: number;
  readonly endPage: number;
}

type Sizes = Pick<MigrationTerms, 'memoryBytes' | 'pageBytes' | 'disks'>;

export function stretchesOf({ memoryBytes, pageBytes, disks = [] }: Sizes): readonly Stretch[] {
  let endPage = Math.ceil(memoryBytes / pageBytes);
  const stretches: Stretch[] = [{ disk: null, firstPage: 0, endPage }];
  for (const disk of disks) {
    const firstPage = endPage;
    endPage += Math.ceil(disk.sizeBytes / pageBytes);
    stretches.push({ disk, firstPage, endPage });
  }
  return stretches;
}

/** The index of the stretch that holds `page`. */
export function stretchAt(stretches: readonly Stretch[], page: number): number {
  const index = stretches.findIndex(({ endPage }) => page < endPage);
  assert(index >= 0, 'a page of the guest');
  return index;
}

export function pageCountOf(sizes: Sizes): number {
  return stretchesOf(sizes).at(-1)?.endPage ?? 0;
}

/**
 * Is anything compared once the guest runs? Nobody waits for a disk to be read through, so disks are, even where
 * memory was compared before.
 */
export function isComparedAfterwards({
  verify,
  disks = [],
}: Pick<MigrationTerms, 'verify' | 'disks'>): boolean {
  return verify === 'after' || (verify === 'strict' && disks.length > 0);
}

export function diskTransferId(transferId: number, index: number): number {
  assert(index <= DISKS_MAX, 'as many disks as may move, and the cue for their surveys');
  return transferId + FIRST_DISK_TRANSFER + index * 2 ** 48;
}
