/**
 * Decides which blocks show whether a volume has a guest's last writes. An identity cannot tell: a
 * replica may have stopped following, and unrelated disks may report one WWID.
 */
import type { VolumeIdentity } from '../../ports/volumes.ts';

export const SAMPLED_BLOCK_BYTES = 4096;
/** With the highest block and the landmarks, these are as many reads as storage takes at once. */
export const WRITTEN_BLOCKS_MAX = 5;
/** For a guest that has written nothing: the partition table, and the usual first superblock. */
const LANDMARK_OFFSETS = [0, 2 ** 20];

export function offsetsToSample(writtenOffsets: readonly number[]): readonly number[] {
  return [...new Set([...writtenOffsets, ...LANDMARK_OFFSETS])];
}

/**
 * Whether a volume that a migration has just found to be the same could still lack writes. A file
 * cannot, once its new probe has been seen and a copy of that would have been noticed.
 */
export function mayLackWrites({ probe, inode }: VolumeIdentity): boolean {
  return probe === null || inode === null;
}

/** The positions at which `digests` and `otherDigests` differ. */
export function differingPositions(
  digests: readonly string[],
  otherDigests: readonly string[],
): readonly number[] {
  return digests.flatMap((digest, at) => (otherDigests[at] === digest ? [] : at));
}

/**
 * Whether another host holds other data at one of the `differing` positions. Another VM may be
 * writing to a shareable disk, but those blocks then read differently here the second time.
 */
export function holdsOtherData(
  differing: readonly number[],
  digests: readonly string[],
  laterDigests: readonly string[] = digests,
): boolean {
  return differing.some((at) => digests[at] === laterDigests[at]);
}
