/** What a domain's XML says about its RAM, and how the domain gains shared RAM when it migrates. */
import type { RamBackingDirectory } from '../../../ports/libvirt/memory.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import {
  attributeAt,
  element,
  find,
  findAll,
  replaceOrAppendChild,
  textAt,
  updateElements,
} from '../xml.ts';

/** From this machine type on, NUMA nodes have the same RAM blocks with any backing. */
const NUMA_MACHINE_VERSION_MIN = 5.2;
const EXTERNAL_WRITER_DEVICE_TYPES: Readonly<Record<string, readonly string[]>> = {
  hostdev: ['pci', 'mdev', 'scsi_host'],
  interface: ['hostdev', 'vdpa', 'vhostuser'],
  disk: ['nvme', 'vhostvdpa', 'vhostuser'],
  'filesystem/driver': ['virtiofs'],
  'video/driver': ['vhostuser'],
};

/** Names a device that rules the direct path out. Null if there is none. */
export function memoryDeviceObstacle(domain: XmlElement): string | null {
  if (find(domain, 'devices/shmem') !== undefined) {
    return 'it has a <shmem> device, whose memory other programs write';
  }
  const models = findAll(domain, 'devices/memory').map(({ attributes }) => attributes['model']);
  const nonDimmModel = models.find((model) => model !== 'dimm');
  return nonDimmModel === undefined ? null : `it has a memory device of the model ${nonDimmModel}`;
}

/** Says why the domain cannot gain the direct path by migrating. Null if it can. */
export function obstacleToAddingSharedRam(domain: XmlElement): string | null {
  const version = /-(\d+\.\d+)$/.exec(attributeAt(domain, 'os/type', 'machine') ?? '')?.[1];
  const mayRamBlockNamesChange =
    Number(version ?? NUMA_MACHINE_VERSION_MIN) < NUMA_MACHINE_VERSION_MIN;
  if (mayRamBlockNamesChange && find(domain, 'cpu/numa') !== undefined) {
    return `it has NUMA nodes and a machine type older than ${NUMA_MACHINE_VERSION_MIN}`;
  }
  const isPrivate = ({ attributes }: XmlElement): boolean => attributes['memAccess'] === 'private';
  if (findAll(domain, 'cpu/numa/cell').some(isPrivate)) {
    return "one of its NUMA nodes has memAccess='private'";
  }
  return memoryDeviceObstacle(domain);
}

/** Names a device whose back-end writes to the RAM from outside of QEMU. Null if there is none. */
export function externalWriterObstacle(domain: XmlElement): string | null {
  for (const [path, types] of Object.entries(EXTERNAL_WRITER_DEVICE_TYPES)) {
    const presentTypes = findAll(domain, `devices/${path}`).map(
      ({ attributes }) => attributes['type'] ?? attributes['name'],
    );
    const type = types.find((each) => presentTypes.includes(each));
    if (type !== undefined) return `its ${type} device writes to its RAM, bypassing QEMU`;
  }
  return null;
}

export function hasExplicitMemoryBacking(domain: XmlElement): boolean {
  const hasAttribute = (path: string, name: string): boolean =>
    findAll(domain, path).some(({ attributes }) => name in attributes);
  return (
    findAll(domain, 'memoryBacking').some(({ children }) => children.length > 0) ||
    findAll(domain, 'devices/memory/source').length > 0 ||
    hasAttribute('devices/memory', 'access') ||
    hasAttribute('cpu/numa/cell', 'memAccess')
  );
}

/** The RAM with its memory modules. libvirtd prints every size in KiB. */
export function totalMemoryBytes(domain: XmlElement): number {
  return Number(textAt(domain, 'memory')) * 1024;
}

/** Throws unless the domain can gain shared RAM, as far as its XML tells. */
export function checkMayAddSharedRam(domain: XmlElement): void {
  const why = obstacleToAddingSharedRam(domain);
  if (why !== null) throw sharedRamUnavailableError(why, 'Migrate it without --shared-ram.');
}

/**
 * Gives the domain RAM in shared files. The guest cannot tell, and QEMU matches RAM blocks by name
 * and size only. RAM on huge pages stays there.
 */
export function withSharedRam(domain: XmlElement, directory: RamBackingDirectory): XmlElement {
  checkMayAddSharedRam(domain);
  const backing = find(domain, 'memoryBacking') ?? element('memoryBacking');
  if (directory.freeBytes === null && find(backing, 'hugepages') === undefined) {
    throw sharedRamUnavailableError(
      `libvirt would keep its RAM on a disk, in ${directory.path} at the destination`,
      'Run "dwcp doctor --libvirt" there. It says how to mount a tmpfs.',
    );
  }
  const fileBacking = replaceOrAppendChild(backing, element('source', { type: 'file' }));
  return replaceOrAppendChild(
    domain,
    replaceOrAppendChild(fileBacking, element('access', { mode: 'shared' })),
  );
}

/** Gives the domain the kind of RAM that its definition asks for, as before it gained shared RAM. */
export function withBackingFromDefinition(domain: XmlElement, definition: XmlElement): XmlElement {
  const restoreElement = (root: XmlElement, path: string): XmlElement =>
    updateElements(root, path, () => find(definition, path) ?? null);
  return ['memoryBacking/source', 'memoryBacking/access'].reduce(restoreElement, domain);
}

/** Whether libvirt creates the domain's RAM in its `memory_backing_dir`. */
export function usesBackingDirectory(domain: XmlElement): boolean {
  const isInFile = attributeAt(domain, 'memoryBacking/source', 'type') === 'file';
  return isInFile && find(domain, 'memoryBacking/hugepages') === undefined;
}

/** Throws if the RAM does not fit. A guest that fills its tmpfs is killed by SIGBUS. */
export function checkTmpfsSpace(
  { path, freeBytes }: RamBackingDirectory,
  memoryBytes: number,
): void {
  if (freeBytes === null || memoryBytes <= freeBytes) return;
  const what = `the VM's RAM takes ${formatBytes(memoryBytes)}, but ${path} at the destination has room for ${formatBytes(freeBytes)}`;
  throw new DwcpError('ERR_DWCP_NO_ROOM', what, {
    hint: 'Enlarge that tmpfs with "mount -o remount,size=SIZE", or choose another host.',
  });
}

function sharedRamUnavailableError(why: string, hint: string): DwcpError {
  const what = `the VM cannot arrive with shared RAM: ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}
