/** What a domain's XML says about its RAM, and how the domain gains shared RAM when it migrates. */
import type { BackingDirectory } from '../../../ports/libvirt/memory.ts';
import { DwcpError } from '../../../util/errors.ts';
import { formatBytes } from '../../../util/units.ts';
import { attributeAt, element, find, findAll, update, withChild, type XmlElement } from '../xml.ts';

/** From this machine type on, NUMA nodes have the same RAM blocks with any backing. */
const NUMA_BACKENDS = 5.2;

/** Names a device that rules the direct path out. Null if there is none. */
export function deviceObstacle(domain: XmlElement): string | null {
  if (find(domain, 'devices/shmem') !== undefined) {
    return 'it has a <shmem> device, whose memory other programs write';
  }
  const models = findAll(domain, 'devices/memory').map(({ attributes }) => attributes['model']);
  const other = models.find((model) => model !== 'dimm');
  return other === undefined ? null : `it has a memory device of the model ${other}`;
}

/** Says why the domain cannot gain the direct path by migrating. Null if it can. */
export function gainObstacle(domain: XmlElement): string | null {
  const version = /-(\d+\.\d+)$/.exec(attributeAt(domain, 'os/type', 'machine') ?? '')?.[1];
  const mayRenameBlocks = Number(version ?? NUMA_BACKENDS) < NUMA_BACKENDS;
  if (mayRenameBlocks && find(domain, 'cpu/numa') !== undefined) {
    return `it has NUMA nodes and a machine type older than ${NUMA_BACKENDS}`;
  }
  const isPrivate = ({ attributes }: XmlElement): boolean => attributes['memAccess'] === 'private';
  if (findAll(domain, 'cpu/numa/cell').some(isPrivate)) {
    return "one of its NUMA nodes has memAccess='private'";
  }
  return deviceObstacle(domain);
}

/** The reason why a domain with private RAM takes QEMU's stream, and the offer to change that. */
export function privateRamReason(domain: XmlElement): string {
  const reason = 'its RAM is not shared';
  if (gainObstacle(domain) !== null) return reason;
  return `${reason}; migrate it once with --shared-ram, and later migrations are direct`;
}

/** Throws unless the domain can gain shared RAM, as far as its XML tells. */
export function checkMayGain(domain: XmlElement): void {
  const why = gainObstacle(domain);
  if (why !== null) throw unshareable(why, 'Migrate it without --shared-ram.');
}

/**
 * Gives the domain RAM in shared files. The guest cannot tell, and QEMU matches RAM blocks by name
 * and size only. RAM on huge pages stays there.
 */
export function withSharedRam(domain: XmlElement, directory: BackingDirectory): XmlElement {
  checkMayGain(domain);
  const backing = find(domain, 'memoryBacking') ?? element('memoryBacking');
  if (directory.freeBytes === null && find(backing, 'hugepages') === undefined) {
    throw unshareable(
      `libvirt would keep its RAM on a disk, in ${directory.path} at the destination`,
      `On every host, run: mount -t tmpfs -o size=100%,huge=within_size,mode=751 tmpfs ${directory.path}`,
    );
  }
  const inFile = withChild(backing, element('source', { type: 'file' }));
  return withChild(domain, withChild(inFile, element('access', { mode: 'shared' })));
}

/** Gives the domain the kind of RAM that its definition asks for, as before it gained shared RAM. */
export function withDefinedRam(domain: XmlElement, definition: XmlElement): XmlElement {
  const restore = (root: XmlElement, path: string): XmlElement =>
    update(root, path, () => find(definition, path) ?? null);
  return ['memoryBacking/source', 'memoryBacking/access'].reduce(restore, domain);
}

/** Whether libvirt creates the domain's RAM in its `memory_backing_dir`. */
export function usesBackingDirectory(domain: XmlElement): boolean {
  const isInFile = attributeAt(domain, 'memoryBacking/source', 'type') === 'file';
  return isInFile && find(domain, 'memoryBacking/hugepages') === undefined;
}

/** Throws if the RAM does not fit. A guest that fills its tmpfs is killed by SIGBUS. */
export function checkRoom({ path, freeBytes }: BackingDirectory, memoryBytes: number): void {
  if (freeBytes === null || memoryBytes <= freeBytes) return;
  const what = `the VM's RAM takes ${formatBytes(memoryBytes)}, but ${path} at the destination has room for ${formatBytes(freeBytes)}`;
  throw new DwcpError('ERR_DWCP_NO_ROOM', what, {
    hint: 'Enlarge that tmpfs with "mount -o remount,size=SIZE", or choose another host.',
  });
}

function unshareable(why: string, hint: string): DwcpError {
  const what = `the VM cannot arrive with shared RAM: ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, { hint });
}
