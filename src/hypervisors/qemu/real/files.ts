/**
 * The real implementation of `GuestFiles`: the sockets and saved settings in a VM's run directory.
 */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import type { GuestReference } from '../../../ports/hypervisor.ts';
import type { GuestFiles } from '../../../ports/qemu/guest.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { dataDirectoryOf } from '../../vmm/run-directory.ts';
import { chownImagesToVmUser } from '../disks/confined-images.ts';
import { destinationSocketsOf } from '../host-files/destination-sockets.ts';
import { writePidFile } from '../host-files/pid-file.ts';
import { symlinkMonitorSockets } from '../monitors.ts';
import { type QemuRecord, RunDirectoryRecords } from '../run-directory.ts';
import { makeTpmStateCurrent } from '../tpm/record.ts';

export function guestFiles(
  runDirectory: string,
  record: QemuRecord,
  { name, pid }: GuestReference,
): GuestFiles {
  const run = new RunDirectoryRecords(runDirectory);
  return {
    newStreamSocketPath: (transferId) => {
      const path = join(runDirectory, `out-${transferId.toString(36)}`);
      // Remove a stale socket, left if an agent died before QEMU connected.
      rmSync(path, { force: true });
      return path;
    },
    savedMigrationSettings: () => run.savedMigrationSettings(),
    saveMigrationSettings: (settings) => run.saveMigrationSettings(settings),
    forgetMigrationSettings: () => run.forgetMigrationSettings(),
    placeFilesAndChownImages: (done) => {
      const { args, monitors, pidFile } = record;
      const changes = [
        destinationSocketsOf(pid, args, runDirectory).then((sockets) => sockets.place()),
        symlinkMonitorSockets(monitors, runDirectory),
        pidFile !== undefined && writePidFile(pidFile, pid),
        chownImagesToVmUser(dataDirectoryOf(runDirectory), name, pid),
      ];
      void Promise.allSettled(changes).then(done);
    },
    adoptTpmState: (done) =>
      completeFromPromise(() => makeTpmStateCurrent(runDirectory, pid, name), done),
    release: () => run.release(),
  };
}
