/** Lists the disks of this host's domains from libvirt's files, which are there whether or not it runs. */

import { readdirSync } from 'node:fs';
import { DEFAULT_LIBVIRT_SOCKET } from '../../../ports/libvirt/daemon.ts';
import type { DomainFile } from '../../../ports/volumes.ts';
import { diskFilesOf } from '../../../protocols/libvirt/disks/domain-disks.ts';
import {
  locateInPool,
  withVolumeLocations,
} from '../../../protocols/libvirt/disks/pool-volumes.ts';
import { find, parseXml, textAt } from '../../../protocols/libvirt/xml.ts';
import { HOST_FILES } from '../../../system/host-files.ts';
import { outcomeOf } from '../../../util/errors.ts';
import { readTextIfPresent } from '../../process/find.ts';
import { readOrNull } from '../../storage/failed-reads.ts';
import { readPools } from '../../storage/libvirt-pools.ts';
import { libvirtRootOf } from './installation.ts';

/** The definitions, and the state of running domains, which has their hot-plugged disks. */
const DOMAIN_XML_DIRECTORIES = ['/etc/libvirt/qemu', '/run/libvirt/qemu'];

/** Throws if a read fails. */
export function listDomainDiskFiles(
  socket: string = DEFAULT_LIBVIRT_SOCKET,
): readonly DomainFile[] {
  const root = libvirtRootOf(socket);
  const pools = readPools(HOST_FILES, root);
  const paths = DOMAIN_XML_DIRECTORIES.flatMap((directory) =>
    (readOrNull(() => readdirSync(root + directory)) ?? []).map(
      (name) => `${root}${directory}/${name}`,
    ),
  );
  return paths
    .filter((path) => path.endsWith('.xml'))
    .flatMap((path) => {
      const text = readTextIfPresent(path).trim();
      // libvirt too ignores a file that it cannot parse.
      const parsed = outcomeOf(() => parseXml(text));
      if (!parsed.ok) return [];
      const domain = find(parsed.value, 'domain') ?? parsed.value;
      const domainWithVolumePaths = withVolumeLocations(domain, (volume) =>
        locateInPool(volume, pools),
      );
      return diskFilesOf(domainWithVolumePaths).map((file) => ({
        vm: textAt(domain, 'name') ?? '',
        file,
      }));
    });
}
