/** The reasons why a domain's disks cannot migrate. */

import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { DiskParameters } from '../../../ports/vmm/disk-parameters.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { protocolViolation } from '../../migration/errors.ts';
import { isDwcpName } from '../../vmm/disks/bitmaps.ts';
import type { BlockNode } from '../../vmm/disks/block-nodes.ts';
import { cannotCopyError, localDiskError } from '../../vmm/disks/selection.ts';
import { diskFilesOf, type InventoryFile } from '../files.ts';
import { find } from '../xml.ts';
import { disksOf } from './domain-disks.ts';

/** Throws for a writable disk that is neither copied nor known to be shared. */
export function refuseLeftBehind(domain: XmlElement, { copied, shared }: DiskParameters): void {
  const coveredFiles = new Set([...copied, ...shared].map(({ file }) => file));
  for (const { name, file, isReadOnly, isNetwork, isEmpty, isShareable } of disksOf(domain)) {
    if (isReadOnly || isNetwork || isEmpty) continue;
    if (file === null) {
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', `disk "${name}" is not named by a path`, {
        hint: `If it is a volume, start its pool. Otherwise change it to type='file' or type='block' with "virsh edit", and restart the VM.`,
      });
    }
    if (isShareable && !shared.some((disk) => disk.file === file))
      throw shareableDiskCopyError(name, file);
    if (!coveredFiles.has(file)) throw localDiskError(name, file);
  }
}

/** A live migration copies only what QEMU has open. */
export function unopenedFileError({ name, file, role }: InventoryFile): DwcpError {
  const user = role === 'disk' ? `disk "${name}"` : `its ${role.toUpperCase()}`;
  const what = `cannot migrate the VM: its next start needs ${file} for ${user}, but the running VM does not have that file, so it would stay behind`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Stop the VM and migrate it then, or remove the file from the definition with "virsh edit". If both hosts see it, pass ${shell`--disk ${name}=shared`}.`,
  });
}

/** For an image that was renamed, replaced or removed while QEMU has it open. */
export function lostImageError(domain: XmlElement, file: string): DwcpError {
  const vm = find(domain, 'name')?.text ?? '';
  const disk = disksOf(domain).find((each) => each.file === file);
  const isDisc = disk?.isReadOnly && disk.element.attributes['device'] !== 'disk';
  const role = disk ? `the ${isDisc ? 'disc in' : 'image of disk'} "${disk.name}"` : 'an image';
  const what = `cannot migrate the VM: ${file}, ${role}, was removed, renamed or replaced while the VM ran`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: isDisc
      ? `Eject it once the guest is done with it: ${shell`virsh change-media ${vm} ${disk.name} --eject --live --force`}`
      : 'Keep the VM running: its QEMU may have the only copy. If the file was renamed, rename it back. Otherwise move the disk to a new file with "virsh blockcopy".',
  });
}

function shareableDiskCopyError(name: string, file: string): DwcpError {
  const what = `disk "${name}" is shareable, so ${file} cannot be copied: the VMs that share it would each write to their own copy`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: 'Put it on storage that both hosts can access, and declare it shared with --shared-disk.',
  });
}

/** Throws for a copied disk with the dirty bitmap of a checkpoint, which its copy would lack. */
export function checkNoCheckpointLost(
  { copied }: DiskParameters,
  nodes: readonly BlockNode[],
): void {
  for (const { name, nodeName } of copied) {
    const bitmaps = nodes.find((node) => node.name === nodeName)?.bitmaps ?? [];
    const checkpointBitmap = bitmaps.find((bitmap) => !isDwcpName(bitmap.name));
    if (checkpointBitmap === undefined) continue;
    throw cannotCopyError(
      name,
      `checkpoint "${checkpointBitmap.name}" would be lost; virsh checkpoint-delete deletes it`,
    );
  }
}

/**
 * The destination's check of a source's lists. They may name only the files of the domain's XML,
 * which has passed the allow list.
 */
export function checkDisksBelongToDomain(domain: XmlElement, diskParameters: DiskParameters): void {
  const disks = disksOf(domain);
  const domainDiskFiles = new Set(diskFilesOf(domain));
  const foreignDisk = diskParameters.copied.find(
    ({ name, file, bases }) =>
      !disks.some((disk) => disk.name === name && disk.file === file) ||
      !bases.every((base) => domainDiskFiles.has(base.file)),
  );
  if (foreignDisk !== undefined)
    throw protocolViolation(`the source's disk "${foreignDisk.name}" is not one of the domain's`);
  refuseLeftBehind(domain, diskParameters);
}
