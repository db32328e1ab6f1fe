import type { OutgoingOptions } from '../../../ports/hypervisor.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { diskFilesOf } from '../../../protocols/libvirt/disks/domain-disks.ts';
import { readDiskTerms } from '../../vmm/disk-terms.ts';

/** The files of the domain's disks that a migration does not copy. */
export function keptFiles(
  domain: XmlElement,
  migration: Pick<OutgoingOptions, 'launch' | 'disks'>,
): readonly string[] {
  const copied = readDiskTerms(migration).copied.flatMap(({ file, target }) => [
    file,
    target ?? file,
  ]);
  return diskFilesOf(domain, copied);
}
