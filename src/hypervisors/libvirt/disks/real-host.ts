/** The real implementation of `DomainDiskHost`. */

import { dirname } from 'node:path';
import type { DomainDiskHost, ReadOnlyFileComparer } from '../../../ports/libvirt/disks.ts';
import type { DiskWriter } from '../../../ports/vmm/disk-host.ts';
import { lostImageError } from '../../../protocols/libvirt/disks/checks.ts';
import { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { completeFromPromise, toPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { commandLine } from '../../process/find.ts';
import { chownImage } from '../../storage/image-files.ts';
import { storage } from '../../storage/storage.ts';
import { checkTargets } from '../../vmm/disks/check-targets.ts';
import { findLostFiles, imageChainOf, isFirmware } from '../../vmm/disks/contents/lost-files.ts';
import { describeNamedFiles, hashBootFiles } from '../../vmm/disks/contents/named-files.ts';
import { HASH_TIMEOUT_MS, requireSameFiles } from '../../vmm/disks/contents/same-files.ts';
import { realDiskHost, realProcessDisks, reservedTargetsOf } from '../../vmm/disks/images/host.ts';
import type { ImageHost } from '../../vmm/disks/images/qcow2-server.ts';
import { parseDrives } from '../../vmm/inventory.ts';

/** libvirtd gives this directory to the user that it runs QEMU as. */
export const QEMU_HOME = '/var/lib/libvirt/qemu';

export function realDomainDiskHost(host: ImageHost): DomainDiskHost {
  const disks = realDiskHost(host);
  const reserved = reservedTargetsOf(host.dataDir);
  return {
    ...disks,
    openWriter: (target, digestKey, done) =>
      completeFromPromise(async () => {
        const writer = await toPromise<DiskWriter>((opened) =>
          disks.openWriter(target, digestKey, opened),
        );
        // With dynamic_ownership = 0 libvirt does not do this. If it fails, QEMU names the file.
        if (!target.hasMedium)
          await storage
            .stat(QEMU_HOME)
            .then((owner) => chownImage(target.file, owner))
            .catch(() => {});
        return writer;
      }, done),
    reserved,
    disksOf: (pid) => realProcessDisks(pid, qemuPrivateDirectoryOf(pid)),
    contents: REAL_READ_ONLY_FILE_COMPARER,
    checkTargetImages: (description, done) =>
      completeFromPromise(() => checkTargets(host.dataDir, description, [...reserved], true), done),
  };
}

/** The one directory in which a confined QEMU may create sockets. libvirt removes it with the domain. */
function qemuPrivateDirectoryOf(pid: number): string {
  const args = attempt(() => commandLine(pid).join(' '));
  const masterKeyPath = /(\/[^\s"=,]*\/master-key\.aes)/.exec(args.ok ? args.value : '')?.[1];
  return masterKeyPath === undefined ? QEMU_HOME : dirname(masterKeyPath);
}

const REAL_READ_ONLY_FILE_COMPARER: ReadOnlyFileComparer = {
  prefetchBootFileHashes: (pid) =>
    completeFromPromise(
      () => hashBootFiles({ args: commandLine(pid), workingDirectory: '/' }),
      () => {},
    ),
  describe: ({ domain, pid, blocks, parameters, declared, unopened }, done) =>
    completeFromPromise(async () => {
      const drives = parseDrives(blocks, '/');
      const lostFiles = await findLostFiles(drives, pid, '/');
      const lostImage = drives
        .flatMap((drive) =>
          drive.medium === null || isFirmware(drive) ? [] : imageChainOf(drive.medium, '/'),
        )
        .find((file) => lostFiles.has(file));
      if (lostImage !== undefined) throw lostImageError(domain, lostImage);
      const source = {
        drives,
        args: commandLine(pid),
        workingDirectory: '/',
        pid,
        lost: lostFiles,
      };
      return await describeNamedFiles(
        { ...source, sharedDisks: declared, disks: parameters, unopened },
        new WarningCollector(),
      );
    }, done),
  compare: (description, done) =>
    completeFromPromise(() => requireSameFiles(description, HASH_TIMEOUT_MS.migration), done),
};
