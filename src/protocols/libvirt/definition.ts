/** What a domain's XML says about its size and the files that it writes to. */

import type { DomainSpec } from '../../ports/domains.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { WritableDisk } from '../../ports/vmm/disk-images.ts';
import { outcomeOf } from '../../util/errors.ts';
import { nameHash } from '../membership/name-hash.ts';
import { EMPTY_VM, type VmFacts } from '../placement/cluster.ts';
import {
  type DiskLocation,
  diskLocationOf,
  networkDiskLocation,
} from '../vmm/disks/written-disks.ts';
import { isDeclaredShared } from '../volumes/declared.ts';
import { disksOf } from './disks/domain-disks.ts';
import { emulatedTpms, filesOfDomain, isEmulatedTpm, isFirmwareState, isWritten } from './files.ts';
import {
  attributeAt,
  find,
  findAll,
  formatXml,
  parseXml,
  textAt,
  updateElements,
  withAttributes,
} from './xml.ts';

/** The machine property by which placement keeps domains off hosts without libvirt. */
export const LIBVIRT_MACHINE_PROPERTY: Readonly<Record<string, string>> = { hypervisor: 'libvirt' };

export function vmFactsFromXml(vm: string, xml: string): VmFacts {
  const root = parseUpToDevices(xml) ?? parseXml(xml);
  // libvirt always writes the size in KiB.
  const memoryBytes = (Number(textAt(root, 'memory')) || 0) * 1024;
  const cpus = Number(attributeAt(root, 'vcpu', 'current') ?? textAt(root, 'vcpu')) || 1;
  return { ...EMPTY_VM, name: vm, memoryBytes, cpus, machine: LIBVIRT_MACHINE_PROPERTY };
}

/**
 * The domain up to its devices, which are most of the text. Null unless that part is well-formed
 * and has the sizes, as it does when libvirt wrote it.
 */
function parseUpToDevices(xml: string): XmlElement | null {
  const end = xml.indexOf('<devices>');
  const head = end < 0 ? null : outcomeOf(() => parseXml(`${xml.slice(0, end)}</domain>`));
  return head?.ok && find(head.value, 'memory') && find(head.value, 'vcpu') ? head.value : null;
}

/** The images, NVRAM and TPM state that the domain writes to. Network disks are left out. */
export function writableFilesOfSpec({
  xml,
  uuid,
}: Pick<DomainSpec, 'xml' | 'uuid'>): readonly string[] {
  return filesOfDomain(parseXml(xml), uuid)
    .filter(isWritten)
    .map(({ file }) => file);
}

/** The paths of the domain's NVRAM and TPM state. libvirt makes blank ones where it finds none. */
export function firmwareStateOf(root: XmlElement, uuid: string): readonly string[] {
  return filesOfDomain(root, uuid)
    .filter(isFirmwareState)
    .map(({ file }) => file);
}

/** Passed-through devices and raw QEMU arguments count, because any of them may be storage. */
const POSSIBLE_STORAGE_PATHS = ['devices/hostdev', 'devices/redirdev', 'qemu:commandline/qemu:arg'];
const isPersistentMemory = ({ attributes: { model } }: XmlElement): boolean =>
  model === 'nvdimm' || model === 'virtio-pmem';

/** Whether the domain can write anything that outlasts its process. */
export function writesToStorage(domain: XmlElement): boolean {
  return (
    disksOf(domain).some(({ isReadOnly, isEmpty }) => !isReadOnly && !isEmpty) ||
    findAll(domain, 'devices/filesystem').some((each) => !find(each, 'readonly')) ||
    findAll(domain, 'devices/memory').some(isPersistentMemory) ||
    POSSIBLE_STORAGE_PATHS.some((path) => find(domain, path) !== undefined) ||
    find(domain, 'os/nvram') !== undefined ||
    emulatedTpms(domain).length > 0
  );
}

export function writableDisksOf(
  domain: XmlElement,
  sharedDisks: readonly string[] = [],
): readonly WritableDisk[] {
  return disksOf(domain).flatMap(({ file, isReadOnly, isShareable, element }) => {
    if (isReadOnly || find(element, 'transient') !== undefined) return [];
    const location =
      file === null
        ? networkDiskLocationOf(element)
        : diskLocationOf(file, isDeclaredShared(file, sharedDisks));
    return location === null ? [] : { ...location, isShareable };
  });
}

function networkDiskLocationOf(disk: XmlElement): DiskLocation | null {
  const { protocol, name = '' } = find(disk, 'source')?.attributes ?? {};
  const servers = findAll(disk, 'source/host').map(({ attributes }) => {
    const { name: server = 'localhost', socket, port = socket } = attributes;
    return port === undefined ? server : `${server}:${port}`;
  });
  return protocol === undefined ? null : networkDiskLocation(protocol, name, servers);
}

export function unsharedWritableFiles(spec: DomainSpec): readonly string[] {
  return writableFilesOfSpec(spec).filter((file) => !isDeclaredShared(file, spec.sharedDisks));
}

/**
 * Tells libvirt never to delete the domain's TPM state, as it otherwise does when it drops a copy
 * of the definition on any host. Returns `xml` itself if there is nothing to change.
 */
export function withPersistentTpmXml(xml: string): string {
  const root = parseXml(xml);
  const lacksPersistentState = (backend: XmlElement): boolean =>
    backend.attributes['persistent_state'] !== 'yes';
  return emulatedTpms(root).some(lacksPersistentState) ? formatXml(withPersistentTpm(root)) : xml;
}

export function withDomainName(xml: string, name: string): string {
  return formatXml(updateElements(parseXml(xml), 'name', (each) => ({ ...each, text: name })));
}

/** Differs for two definitions, unless only their layout or dwcp's own change does. */
export function definitionChecksum(xml: string): number {
  return nameHash(formatXml(withPersistentTpm(parseXml(xml))), 0);
}

export function withPersistentTpm(domain: XmlElement): XmlElement {
  return updateElements(domain, 'devices/tpm/backend', (backend) =>
    isEmulatedTpm(backend) ? withAttributes(backend, { persistent_state: 'yes' }) : backend,
  );
}
