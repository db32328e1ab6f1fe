/**
 * Runs the production QEMU hypervisor on a simulated host, over a simulated `QemuLauncher` port.
 */

import { QemuHypervisor } from '../../../src/hypervisors/qemu/driver/hypervisor.ts';
import type {
  Guest,
  GuestReference,
  Hypervisor,
  IncomingOptions,
} from '../../../src/ports/hypervisor.ts';
import type {
  DestinationSlot,
  QemuLauncher,
  RunDirectory,
} from '../../../src/ports/qemu/launch.ts';
import type { QemuLaunch } from '../../../src/ports/qemu/launch-data.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { attempt } from '../../../src/util/steps.ts';
import { simDiskHost } from '../disk/host.ts';
import { storageOf } from '../disk/storage.ts';
import type { HostGuests } from '../host-guests.ts';
import type { SimQemu } from '../qemu/qemu.ts';
import { qemuRecordsOf, runRecordsOf } from '../qemu/run-directory.ts';
import { simQemuGuest } from '../source/guest.ts';
import { SimSlot } from './slot.ts';
import { checkResumes } from './true-resumes.ts';

const TURN_US = [1, 50] as const;

export function simQemuHypervisor(guests: HostGuests): Hypervisor {
  const hypervisor = new QemuHypervisor({
    launcher: new SimLauncher(guests),
    clock: guests.host.clock,
    disks: simDiskHost(guests),
    checkIncoming: (_description, done) => guests.answer(done, () => succeeded(null)),
  });
  return checkResumes(guests, hypervisor);
}

class SimLauncher implements QemuLauncher {
  readonly #guests: HostGuests;

  constructor(guests: HostGuests) {
    this.#guests = guests;
  }

  attach(reference: GuestReference, done: Completion<Guest | null>): void {
    const guests = this.#guests;
    const isAlive = guests.liveProcesses.some(({ pid }) => pid === reference.pid);
    const found = attempt(() => qemuRecordsOf(guests.host).recover(reference, isAlive));
    if (!found.ok) return guests.answer(done, () => found);
    if (found.value === null) return guests.answer(done, () => succeeded(null));
    guests.adopt(reference, done, (qemu) => succeeded(simQemuGuest(guests, qemu as SimQemu)));
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    this.#guests.killIfAlive(reference, done);
  }

  reserve(options: IncomingOptions<QemuLaunch>, done: Completion<DestinationSlot>): void {
    this.#guests.answer(done, () => attempt(() => new SimSlot(this.#guests, options)));
  }

  protectFromOrphanKill({ socketPath }: GuestReference): void {
    qemuRecordsOf(this.#guests.host).find(socketPath)?.run.markManaged();
  }

  runDirectories(): readonly RunDirectory[] {
    const guests = this.#guests;
    const runs = qemuRecordsOf(guests.host).runs();
    return runs.map((run) => {
      const qemu = guests.liveProcesses.find(
        (each) => runRecordsOf(each).directory === run.directory,
      );
      return {
        ...run.describe(qemu?.reference.socketPath ?? null),
        destroy: (done) => {
          qemu?.kill();
          storageOf(guests.host).records.removeBelow(run.directory);
          guests.answer(done, () => succeeded(qemu?.reference.socketPath ?? null));
        },
      };
    });
  }

  defer(work: () => void): void {
    this.#guests.later(TURN_US, work);
  }
}
