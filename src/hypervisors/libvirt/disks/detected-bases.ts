/**
 * Backing files that libvirt has found in the headers of a domain's images. It leaves them out of the
 * XML that migrates, so the allow list has not seen them.
 */
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import { withBackingFile } from '../../../protocols/libvirt/disks/placement.ts';
import type { Completion } from '../../../util/errors.ts';
import { type Steps, tryCall } from '../../../util/steps.ts';

/**
 * Adds to each copied disk's `bases` those detected ones that the source could have named in the XML.
 * A refused one is never opened. Its data travel with the disk, and so do those of all below it.
 */
export function* withAllowedBases(
  description: GuestDescription,
  domain: XmlElement,
  checkXmlAllowed: (domain: XmlElement, done: Completion<void>) => void,
): Steps<GuestDescription> {
  const { launch } = description;
  const copied: CopiedDisk[] = [];
  for (const { detectedBases = [], ...disk } of launch.disks.copied) {
    const bases = [...disk.bases];
    for (const base of detectedBases) {
      const naming = withBackingFile(domain, disk.file, base);
      const verdict = yield* tryCall<void>((done) => checkXmlAllowed(naming, done));
      if (!verdict.ok) break;
      bases.push(base);
    }
    copied.push({ ...disk, bases });
  }
  return { ...description, launch: { ...launch, disks: { ...launch.disks, copied } } };
}
