/** Matches the disks that a source describes with the destination's answer about each. */

import type { DiskDescription, OutgoingOptions } from '../../ports/hypervisor.ts';
import type { DiskOffer, DiskParameters, OutgoingDisk } from '../../ports/vmm/disk-parameters.ts';
import { protocolViolation } from '../../protocols/migration/errors.ts';

export const NO_DISKS: DiskParameters = { copied: [], shared: [] };

/**
 * The disks that a source copies, each with the destination's answer (`offer`): where it will store
 * the disk, and what that image already contains. Throws `ERR_DWCP_PROTOCOL` if an answer is missing.
 */
export function outgoingDisksOf({
  launch: { disks },
  endpoint: { disks: offers },
}: Pick<OutgoingOptions, 'launch' | 'endpoint'>): readonly OutgoingDisk[] {
  if (!needsDestinationCheck(disks)) return [];
  if (offers?.length !== disks.copied.length)
    throw protocolViolation('the destination sent an invalid answer about the disks of the VM');
  return disks.copied.map((disk, index) => ({ disk, offer: offers[index] as DiskOffer }));
}

export function needsDestinationCheck({ copied, shared }: DiskParameters): boolean {
  return copied.length > 0 || shared.some(({ inode }) => inode !== null);
}

/** The fields of a disk that the migration protocol needs. */
export function pickDiskDescription({
  name,
  format,
  sizeBytes,
  usedBytes,
}: DiskDescription): DiskDescription {
  return { name, format, sizeBytes, usedBytes };
}
