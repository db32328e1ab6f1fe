/** Finds the running domains in libvirt's run directory, which works while its daemon cannot answer. */

import { readdir, readFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ActiveDomain } from '../../../ports/domains.ts';
import type { ProcessId } from '../../../ports/libvirt/daemon.ts';
import type { WritableDisk } from '../../../ports/vmm/disk-images.ts';
import { writableDisksOf } from '../../../protocols/libvirt/definition.ts';
import {
  locateInPool,
  withVolumeLocations,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { escapeXml, find, parseXml, textAt } from '../../../protocols/libvirt/xml.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { identifyProcess } from '../../process/control.ts';
import { readTextIfPresent } from '../../process/find.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { readPools } from '../../storage/libvirt-pools.ts';
import { storage } from '../../storage/storage.ts';
import { libvirtRootOf } from './installation.ts';

/** If some storage hangs, disks are compared by their paths alone. */
const DISK_INODE_SCAN_TIMEOUT_MS = 2_000;

/** One look at the disks at a time, so that storage that hangs blocks only one of Node's threads. */
let pendingDiskScan: Promise<unknown> | null = null;

/** A pid file outlives a QEMU that died while libvirtd was down, and its pid may be reused. */
export function findQemu(socket: string, name: string, uuid?: string): ProcessId | null {
  // libvirt escapes the name of this file as if it were XML.
  const pid = Number(readTextIfPresent(join(stateDirectory(socket), `${escapeXml(name)}.pid`)));
  if (!(pid > 0)) return null;
  const args = readTextIfPresent(`/proc/${pid}/cmdline`);
  if (!args.includes(`guest=${name.replaceAll(',', ',,')},`)) return null;
  const matchesUuid =
    uuid === undefined ||
    args.includes(`\0-uuid\0${uuid}\0`) ||
    // With <hwuuid>, QEMU is given another UUID than the domain's.
    readTextIfPresent(join(stateDirectory(socket), `${name}.xml`)).includes(`<uuid>${uuid}</uuid>`);
  return matchesUuid ? identifyProcess(pid) : null;
}

export function hasMonitorTaint(socket: string, name: string): boolean {
  const status = readTextIfPresent(join(stateDirectory(socket), `${name}.xml`));
  return status.includes("<taint flag='custom-monitor'/>");
}

/** Implements `LocalLibvirt.activeDomains`. */
export async function activeDomains(
  socket: string,
  paths: readonly string[],
): Promise<readonly ActiveDomain[]> {
  const domains = await readActiveDomains(socket);
  if (domains.length === 0) return domains;
  const timeoutFallback = delay(DISK_INODE_SCAN_TIMEOUT_MS, domains, { ref: false });
  while (pendingDiskScan !== null) {
    if ((await Promise.race([pendingDiskScan, timeoutFallback])) === domains) return domains;
  }
  const inodeMatchedDomains = withDiskPathsMatchedByInode(paths, domains).finally(() => {
    pendingDiskScan = null;
  });
  pendingDiskScan = inodeMatchedDomains;
  return await Promise.race([inodeMatchedDomains, timeoutFallback]);
}

async function readActiveDomains(socket: string): Promise<readonly ActiveDomain[]> {
  const directory = stateDirectory(socket);
  const pools = readPools(HOST_FILES, libvirtRootOf(socket));
  const domains: ActiveDomain[] = [];
  const files = (await readdir(directory).catch(nullIfAbsentOrDenied)) ?? [];
  for (const file of files.filter((name) => name.endsWith('.xml'))) {
    const path = join(directory, file);
    const status = await readFile(path, 'utf8')
      .then(parseXml)
      // A damaged file may hide the disks of a domain that runs.
      .catch(
        (error) => findQemu(socket, basename(file, '.xml')) && nullIfAbsentOrDenied(error, path),
      );
    const domain = status && find(status, 'domain');
    if (!domain) continue;
    const [name = '', uuid = ''] = [textAt(domain, 'name'), textAt(domain, 'uuid')];
    if (findQemu(socket, name) === null) continue;
    const domainWithLocations = withVolumeLocations(domain, (volume) =>
      locateInPool(volume, pools),
    );
    domains.push({ name, uuid, disks: writableDisksOf(domainWithLocations) });
  }
  return domains;
}

async function withDiskPathsMatchedByInode(
  paths: readonly string[],
  domains: readonly ActiveDomain[],
): Promise<readonly ActiveDomain[]> {
  const pathsByInodeKey = new Map<string, string>();
  for (const path of paths) pathsByInodeKey.set(await inodeKeyOf(path), path);
  const inodeMatchedDomains: ActiveDomain[] = [];
  for (const domain of domains) {
    const disks: WritableDisk[] = [];
    for (const disk of domain.disks)
      disks.push({
        ...disk,
        location: pathsByInodeKey.get(await inodeKeyOf(disk.location)) ?? disk.location,
      });
    inodeMatchedDomains.push({ ...domain, disks });
  }
  return inodeMatchedDomains;
}

/** The same for every name of a file or device. */
async function inodeKeyOf(location: string): Promise<string> {
  if (!location.startsWith('/')) return location;
  const stats = await storage.stat(location).catch(() => null);
  if (stats === null) return location;
  return stats.isBlockDevice() ? `${stats.rdev}` : `${stats.dev} ${stats.ino}`;
}

function stateDirectory(socket: string): string {
  return join(dirname(socket), 'qemu');
}
