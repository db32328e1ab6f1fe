/** Lists the inventories of this host's domains from libvirt's XML files, which are there whether or not it runs. */

import { readdirSync } from 'node:fs';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { DEFAULT_LIBVIRT_SOCKET } from '../../../ports/libvirt/daemon.ts';
import type { DomainFile } from '../../../ports/volumes.ts';
import {
  locateInPool,
  type Pool,
  withVolumeLocations,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { filesOfDomain, isFirmwareState } from '../../../protocols/libvirt/files.ts';
import { find, parseXml, textAt } from '../../../protocols/libvirt/xml.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { outcomeOf } from '../../../util/errors.ts';
import { readTextIfPresent } from '../../process/find.ts';
import { readOrNull } from '../../storage/failed-reads.ts';
import { readPools } from '../../storage/libvirt-pools.ts';
import { stateFilePathsOf } from './firmware-state.ts';
import { libvirtRootOf } from './installation.ts';

/** The definitions, and the state of running domains, which has their hot-plugged disks. */
const DOMAIN_XML_DIRECTORIES = ['/etc/libvirt/qemu', '/run/libvirt/qemu'];

/** Rejects if a read fails. */
export async function listDomainFiles(
  socket: string = DEFAULT_LIBVIRT_SOCKET,
): Promise<readonly DomainFile[]> {
  const root = libvirtRootOf(socket);
  const pools = readPools(HOST_FILES, root);
  const paths = DOMAIN_XML_DIRECTORIES.flatMap((directory) =>
    (readOrNull(() => readdirSync(root + directory)) ?? []).map(
      (name) => `${root}${directory}/${name}`,
    ),
  );
  const files: DomainFile[] = [];
  for (const path of paths.filter((each) => each.endsWith('.xml'))) {
    files.push(...filesOfXml(readTextIfPresent(path).trim(), pools));
    await nextTurn();
  }
  return files;
}

function filesOfXml(text: string, pools: readonly Pool[]): readonly DomainFile[] {
  // libvirt too ignores a file that it cannot parse.
  const parsed = outcomeOf(() => parseXml(text));
  if (!parsed.ok) return [];
  const domain = find(parsed.value, 'domain') ?? parsed.value;
  const vm = textAt(domain, 'name') ?? '';
  const located = withVolumeLocations(domain, (volume) => locateInPool(volume, pools));
  return filesOfDomain(located).flatMap((each) => {
    const { file: path, role, format } = each;
    const paths = isFirmwareState(each) ? stateFilePathsOf(path) : [path];
    return path.startsWith('/') ? paths.map((file) => ({ vm, file, role, format })) : [];
  });
}
