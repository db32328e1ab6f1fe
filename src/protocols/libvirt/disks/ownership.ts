/**
 * Whether libvirt would change the owner of a shared image. It gives a domain's images to QEMU's user
 * at the start and to root at the end. The QEMU that a migration leaves behind may end at any time,
 * while the VM runs on the other host. On network storage, the guest's writes would then fail.
 */
import { DwcpError } from '../../../util/errors.ts';
import { shellQuote } from '../../../util/input/name.ts';
import { attributeAt, find, findAll, textAt, type XmlElement } from '../xml.ts';
import { disksOf, fileOf } from './domain-disks.ts';

/** Reads `dynamic_ownership` from the text of qemu.conf. It is on unless set to 0. */
export function hasDynamicOwnership(qemuConf: string): boolean {
  const values = [...qemuConf.matchAll(/^[ \t]*dynamic_ownership[ \t]*=[ \t]*(\d+)/gm)];
  // libvirt takes the first of repeated settings.
  return Number(values[0]?.[1] ?? 1) !== 0;
}

/** The domain's writable files whose owner libvirt changes, if it has dynamic ownership. */
export function relabelledFiles(domain: XmlElement): readonly string[] {
  if (isExempt(domain)) return [];
  // libvirt never gives back a disk that is read-only or marked as shareable.
  const disks = disksOf(domain)
    .filter(({ isReadOnly, element }) => !isReadOnly && find(element, 'shareable') === undefined)
    .map(({ element }) => element);
  return [...disks, ...findAll(domain, 'os/nvram')]
    .filter((image) => !isExempt(find(image, 'source')))
    .flatMap((image) => fileOf(image) ?? (image.text.trim() || []));
}

/** Throws if libvirt on `host` would change the owner of one of the shared files. */
export function refuseRelabelling(
  domain: XmlElement,
  isShared: (file: string) => boolean,
  host: string,
): void {
  const file = relabelledFiles(domain).find(isShared);
  if (file === undefined) return;
  const name = textAt(domain, 'name') ?? '';
  const what = `cannot migrate "${name}": libvirt on ${host} could give the shared image ${file} to root while the VM runs on another host`;
  throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: `Set dynamic_ownership = 0 in /etc/libvirt/qemu.conf on every host, and restart libvirtd; the VM keeps running. Or add <seclabel model='dac' relabel='no'/> to the image's <source> with "virsh edit ${shellQuote(name)}", and restart the VM.`,
  });
}

function isExempt(parent: XmlElement | undefined): boolean {
  const labels = parent === undefined ? [] : findAll(parent, 'seclabel');
  return labels.some(
    (label) =>
      attributeAt(label, '', 'model') === 'dac' && attributeAt(label, '', 'relabel') === 'no',
  );
}
