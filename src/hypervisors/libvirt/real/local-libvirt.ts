/** The production implementation of `LocalLibvirt`. */

import { statSync } from 'node:fs';
import type { LocalLibvirt } from '../../../ports/domains.ts';
import { DEFAULT_LIBVIRT_SOCKET, type LibvirtSettings } from '../../../ports/libvirt/daemon.ts';
import { writableFilesOfSpec } from '../../../protocols/libvirt/definition.ts';
import { diskFilesOf } from '../../../protocols/libvirt/files.ts';
import { parseXml } from '../../../protocols/libvirt/xml.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { readOrNull } from '../../storage/failed-reads.ts';
import { imageDirectoriesOf } from '../../storage/image-directories.ts';
import { pathExists } from '../../storage/storage.ts';
import { ImageRecords } from '../../vmm/disks/images/records.ts';
import { refuseStaleImages } from '../../vmm/disks/real-images.ts';
import { HostLibvirt, type LocalLibvirtDependencies } from '../local-libvirt.ts';
import type { RealHostOptions } from './host.ts';
import { hasSocket, libvirtRootOf, savesAtShutdown } from './installation.ts';
import { moveSavedMemoryAside } from './keep-aside.ts';
import { RealOverlaySearch, refuseUnknownOverlays } from './overlays.ts';
import { activeDomains } from './running-domains.ts';
import { checkSnapshotFiles } from './snapshot-files.ts';

export function hasLibvirt(settings: LibvirtSettings | undefined): boolean {
  return hasSocket(settings?.socket ?? DEFAULT_LIBVIRT_SOCKET);
}

export function realLocalLibvirt(
  { dataDir, qemu, libvirt, logger }: RealHostOptions,
  driver: Omit<
    LocalLibvirtDependencies,
    | 'isPresent'
    | 'isSaved'
    | 'moveSavedMemoryAside'
    | 'wasActiveAtDaemonStop'
    | 'checkFilesAllowed'
    | 'activeDomains'
    | 'checkSnapshotFiles'
    | 'warn'
  >,
): LocalLibvirt {
  const socket = libvirt?.socket ?? DEFAULT_LIBVIRT_SOCKET;
  const savedMemoryFileOf = (name: string): string =>
    `${libvirtRootOf(socket)}/var/lib/libvirt/qemu/save/${name}.save`;
  return new HostLibvirt({
    ...driver,
    isPresent: () => hasLibvirt(libvirt),
    isSaved: (name, done) => completeFromPromise(() => pathExists(savedMemoryFileOf(name)), done),
    moveSavedMemoryAside: (name, done) =>
      completeFromPromise(() => moveSavedMemoryAside(name, savedMemoryFileOf(name), logger), done),
    wasActiveAtDaemonStop: (name) =>
      readOrNull(() => statSync(`${libvirtRootOf(socket)}/run/libvirt/qemu/${name}.xml`)) !== null,
    savesAtShutdown: () => savesAtShutdown(socket),
    activeDomains: (done) => completeFromPromise(() => activeDomains(socket), done),
    checkSnapshotFiles: (snapshot, done) =>
      completeFromPromise(() => checkSnapshotFiles(snapshot), done),
    warn: (vm, message) => logger?.warn({ vm }, message),
    overlays: new RealOverlaySearch(),
    checkFilesAllowed: (name, spec, done) =>
      completeFromPromise(async () => {
        new ImageRecords(dataDir).requireReadable(name);
        await refuseStaleImages(dataDir, diskFilesOf(parseXml(spec.xml)));
        await refuseUnknownOverlays(
          name,
          writableFilesOfSpec(spec),
          { declared: spec.sharedDisks, imageDirectories: imageDirectoriesOf({ qemu, libvirt }) },
          spec.unusedOverlays,
        );
      }, done),
  });
}
