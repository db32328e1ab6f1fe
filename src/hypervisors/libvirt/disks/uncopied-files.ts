import type { OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { diskFilesOf } from '../../../protocols/libvirt/disks/domain-disks.ts';
import { readDiskParameters } from '../../vmm/disk-parameters.ts';

/** The files of the domain's disks that a migration does not copy. */
export function uncopiedFiles(
  domain: XmlElement,
  migration: Pick<OutgoingOptions, 'launch' | 'disks'>,
): readonly string[] {
  const copied = readDiskParameters(migration).copied.flatMap(({ file, target }) => [
    file,
    target ?? file,
  ]);
  return diskFilesOf(domain, copied);
}
