import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { Launch } from '../../../ports/vmm/launch-data.ts';
import { diskFilesOf } from '../../../protocols/libvirt/files.ts';

/** The files of the domain's disks that a migration does not copy. */
export function uncopiedFiles(domain: XmlElement, { disks }: Launch): readonly string[] {
  const copied = disks.copied.flatMap(({ file, target }) => [file, target ?? file]);
  return diskFilesOf(domain, copied);
}
