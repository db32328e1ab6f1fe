/** Finds the running domains in libvirt's run directory, which works while its daemon cannot answer. */

import { readdir, readFile, stat } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import type { ActiveDomain } from '../../../ports/domains.ts';
import type { ProcessId } from '../../../ports/libvirt/daemon.ts';
import type { WrittenDisk } from '../../../ports/vmm/disk-images.ts';
import { writtenDisks } from '../../../protocols/libvirt/definition.ts';
import {
  locateInPool,
  withVolumeLocations,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { escapeXml, find, parseXml, textAt } from '../../../protocols/libvirt/xml.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { nullUnlessFailed } from '../../failed-reads.ts';
import { readPools } from '../../libvirt-pools.ts';
import { identifyProcess } from '../../process-control.ts';
import { textOrThrow } from '../../vmm/find-process.ts';
import { rootOf } from './installation.ts';

/** If some storage hangs, disks are compared by their paths alone. */
const ALIASES_WITHIN_MS = 2_000;

/** One look at the disks at a time, so that storage that hangs blocks only one of Node's threads. */
let pendingDiskScan: Promise<unknown> | null = null;

/** A pid file outlives a QEMU that died while libvirtd was down, and its pid may be reused. */
export function findQemu(socket: string, name: string, uuid?: string): ProcessId | null {
  // libvirt escapes the name of this file as if it were XML.
  const pid = Number(textOrThrow(join(stateDirectory(socket), `${escapeXml(name)}.pid`)));
  if (!(pid > 0)) return null;
  const args = textOrThrow(`/proc/${pid}/cmdline`);
  if (!args.includes(`guest=${name.replaceAll(',', ',,')},`)) return null;
  const isMeant =
    uuid === undefined ||
    args.includes(`\0-uuid\0${uuid}\0`) ||
    // With <hwuuid>, QEMU is given another UUID than the domain's.
    textOrThrow(join(stateDirectory(socket), `${name}.xml`)).includes(`<uuid>${uuid}</uuid>`);
  return isMeant ? identifyProcess(pid) : null;
}

/** Implements `LocalLibvirt.activeDomains`. */
export async function activeDomains(
  socket: string,
  paths: readonly string[],
): Promise<readonly ActiveDomain[]> {
  const domains = await readDomains(socket);
  if (domains.length === 0) return domains;
  const timeoutFallback = delay(ALIASES_WITHIN_MS, domains, { ref: false });
  while (pendingDiskScan !== null) {
    if ((await Promise.race([pendingDiskScan, timeoutFallback])) === domains) return domains;
  }
  const named = namedBy(paths, domains).finally(() => {
    pendingDiskScan = null;
  });
  pendingDiskScan = named;
  return await Promise.race([named, timeoutFallback]);
}

async function readDomains(socket: string): Promise<readonly ActiveDomain[]> {
  const directory = stateDirectory(socket);
  const pools = readPools(HOST_FILES, rootOf(socket));
  const domains: ActiveDomain[] = [];
  const files = (await readdir(directory).catch(nullUnlessFailed)) ?? [];
  for (const file of files.filter((name) => name.endsWith('.xml'))) {
    const path = join(directory, file);
    const status = await readFile(path, 'utf8')
      .then(parseXml)
      // A damaged file may hide the disks of a domain that runs.
      .catch((error) => findQemu(socket, basename(file, '.xml')) && nullUnlessFailed(error, path));
    const domain = status && find(status, 'domain');
    if (!domain) continue;
    const [name = '', uuid = ''] = [textAt(domain, 'name'), textAt(domain, 'uuid')];
    if (findQemu(socket, name) === null) continue;
    const located = withVolumeLocations(domain, (volume) => locateInPool(volume, pools));
    domains.push({ name, uuid, disks: writtenDisks(located) });
  }
  return domains;
}

async function namedBy(
  paths: readonly string[],
  domains: readonly ActiveDomain[],
): Promise<readonly ActiveDomain[]> {
  const byNode = new Map<string, string>();
  for (const path of paths) byNode.set(await nodeOf(path), path);
  const renamed: ActiveDomain[] = [];
  for (const domain of domains) {
    const disks: WrittenDisk[] = [];
    for (const disk of domain.disks)
      disks.push({ ...disk, location: byNode.get(await nodeOf(disk.location)) ?? disk.location });
    renamed.push({ ...domain, disks });
  }
  return renamed;
}

/** The same for every name of a file or device. */
async function nodeOf(location: string): Promise<string> {
  if (!location.startsWith('/')) return location;
  const stats = await stat(location, { bigint: true }).catch(() => null);
  if (stats === null) return location;
  return stats.isBlockDevice() ? `${stats.rdev}` : `${stats.dev} ${stats.ino}`;
}

function stateDirectory(socket: string): string {
  return join(dirname(socket), 'qemu');
}
