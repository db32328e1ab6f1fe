/**
 * Finds a snapshot that was taken on QEMU's monitor, so that libvirt does not know of it. The
 * destination opens the files in the XML, and would lack every write since that snapshot.
 */
import { DwcpError } from '../../../util/errors.ts';
import { fieldsOf, listOf } from '../../vmm/answers.ts';
import { parseBackingChain } from '../../vmm/disks/backing-chain.ts';
import { filePathOfImageName } from '../../vmm/disks/image-names.ts';
import type { DomainDisk } from './domain-disks.ts';

export function isWritableFile({ file, isReadOnly }: DomainDisk): boolean {
  return file !== null && !isReadOnly;
}

/** `blocks` is QEMU's answer to `query-block`. Null if QEMU has no such overlay. */
export function unknownOverlayError(
  disks: readonly DomainDisk[],
  blocks: unknown,
): DwcpError | null {
  for (const block of listOf(blocks)) {
    const chain = parseBackingChain(fieldsOf(block['inserted'])['image']);
    const [top = '', ...backingFiles] = chain.map(({ file }) => filePathOfImageName(file));
    // A name that is no path may still mean the disk's own file, as with an external data file.
    if (!top.startsWith('/') || disks.some(({ file }) => file === top)) continue;
    const disk = disks.find(
      (each) => isWritableFile(each) && backingFiles.includes(each.file ?? ''),
    );
    if (disk === undefined) continue;
    const what = `cannot migrate the VM: QEMU writes disk "${disk.name}" to ${top}, but libvirt knows only its backing file ${disk.file}`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `Merge the overlay into its backing file with QEMU's block-commit, or shut the VM down and name the overlay with "virsh edit". Take snapshots with "virsh snapshot-create-as".`,
    });
  }
  return null;
}
