/** The shipped records of QEMU's run directories, on a simulated host. */
import {
  QemuRunDirectories,
  RunDirectoryRecords,
} from '../../../src/hypervisors/qemu/run-directory.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { SimHost } from '../../world/world.ts';
import { storageOf } from '../disk/storage.ts';
import type { GuestProcess } from '../guest-process.ts';
import { dataDirOf } from '../record-files.ts';

export function qemuRecordsOf(host: SimHost): QemuRunDirectories {
  return new QemuRunDirectories(`${dataDirOf(host)}/qemu-guests`, storageOf(host).records);
}

export function runRecordsOf({ simHost, vm, instance }: GuestProcess): RunDirectoryRecords {
  const directory = `${dataDirOf(simHost)}/qemu-guests/${vm}-${instance}`;
  return new RunDirectoryRecords(directory, storageOf(simHost).records);
}

/** Like the real launcher, kills a new QEMU that it cannot record. */
export function recordQemu(qemu: GuestProcess, cause: 'own' | 'stopped'): void {
  const run = runRecordsOf(qemu);
  const memoryBytes = qemu.memory.pageCount * PAGE_BYTES;
  try {
    run.writeGuestRecord({
      qmpPath: qemu.reference.socketPath,
      memoryBytes,
      machine: {},
      args: [],
      sharedDisks: [],
      monitors: [],
      restoresSettings: true,
    });
    run.recordPauseCause(cause);
  } catch (error) {
    qemu.kill();
    throw error;
  }
}
