/**
 * Finds a snapshot that was taken on QEMU's monitor, so that libvirt does not know of it. The
 * destination opens the files in the XML, and would lack every write since that snapshot.
 */
import { DwcpError } from '../../../util/errors.ts';
import { fieldsOf, listOf } from '../../vmm/answers.ts';
import { parseBackingChain } from '../../vmm/disks/backing-chain.ts';
import { filePathOfImageName } from '../../vmm/disks/image-names.ts';
import { spareOverlayError, spareOverlaysOf } from '../../vmm/disks/late-snapshots.ts';
import type { DomainDisk } from './domain-disks.ts';

/**
 * Null unless QEMU has such an overlay, or holds one ready. `nodes` is its answer to
 * `query-named-block-nodes`, and `blocks` a later one to `query-block`.
 */
export function unknownOverlayError(
  disks: readonly DomainDisk[],
  nodes: unknown,
  blocks: unknown,
): DwcpError | null {
  for (const block of listOf(blocks)) {
    const chain = parseBackingChain(fieldsOf(block['inserted'])['image']);
    const [top = '', ...backingFiles] = chain.map(({ file }) => filePathOfImageName(file));
    // A name that is no path may still mean the disk's own file, as with an external data file.
    if (!top.startsWith('/') || disks.some(({ file }) => file === top)) continue;
    const isOverNetwork = backingFiles.some((name) => !name.startsWith('/'));
    const disk = disks.find(
      ({ file, isReadOnly }) =>
        !isReadOnly && (file === null ? isOverNetwork : backingFiles.includes(file)),
    );
    if (disk === undefined) continue;
    const what = `cannot migrate the VM: QEMU writes disk "${disk.name}" to ${top}, but libvirt knows only its backing file ${disk.file ?? backingFiles.at(-1)}`;
    return new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: `Merge the overlay into its backing file with QEMU's block-commit, or shut the VM down and name the overlay with "virsh edit". Take snapshots with "virsh snapshot-create-as".`,
    });
  }
  const [spare] = spareOverlaysOf(nodes, blocks);
  return spare === undefined ? null : spareOverlayError(spare);
}
