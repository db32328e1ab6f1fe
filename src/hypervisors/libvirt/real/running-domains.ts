/** Finds the running domains in libvirt's run directory, which works while its daemon cannot answer. */

import { readdir, readFile } from 'node:fs/promises';
import { basename, dirname, join } from 'node:path';
import type { ActiveDomain } from '../../../ports/domains.ts';
import type { ProcessId } from '../../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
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
import { libvirtRootOf } from './installation.ts';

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

/** Implements `LocalLibvirt.activeDomains`. */
export async function activeDomains(socket: string): Promise<readonly ActiveDomain[]> {
  const directory = stateDirectory(socket);
  const disksOf = diskReader(socket);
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
    const qemu = findQemu(socket, name);
    if (qemu !== null) domains.push({ name, uuid, pid: qemu.pid, disks: disksOf(domain) });
  }
  return domains;
}

/** Reads a domain's writable disks, with the paths of those in this host's pools. */
export function diskReader(socket: string): (domain: XmlElement) => readonly WritableDisk[] {
  const pools = readPools(HOST_FILES, libvirtRootOf(socket));
  return (domain) =>
    writableDisksOf(withVolumeLocations(domain, (volume) => locateInPool(volume, pools)));
}

function stateDirectory(socket: string): string {
  return join(dirname(socket), 'qemu');
}
