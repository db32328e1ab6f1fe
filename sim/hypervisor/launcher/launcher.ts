/**
 * Runs the production QEMU hypervisor on a simulated host, over a simulated `QemuLauncher` port.
 */
import { QemuHypervisor } from '../../../src/hypervisors/qemu/incoming/hypervisor.ts';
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
import { type Completion, failed, succeeded } from '../../../src/util/errors.ts';
import { simDiskHost } from '../disk/host.ts';
import { gone, type HostGuests } from '../host-guests.ts';
import { SimQemu } from '../qemu/qemu.ts';
import { simQemuGuest } from '../source/guest.ts';
import { SimSlot } from './slot.ts';
import { checkResumes } from './true-resumes.ts';

const TURN_US = [1, 50] as const;

export function simQemuHypervisor(guests: HostGuests): Hypervisor {
  const hypervisor = new QemuHypervisor({
    launcher: new SimLauncher(guests),
    clock: guests.host.clock,
    disks: simDiskHost(guests),
  });
  return checkResumes(guests, hypervisor);
}

class SimLauncher implements QemuLauncher {
  readonly #guests: HostGuests;

  constructor(guests: HostGuests) {
    this.#guests = guests;
  }

  attach(reference: GuestReference, done: Completion<Guest | null>): void {
    this.#guests.adopt(reference, done, (qemu) =>
      qemu instanceof SimQemu
        ? succeeded(simQemuGuest(this.#guests, qemu))
        : failed(gone(reference.name)),
    );
  }

  reserve(options: IncomingOptions): DestinationSlot {
    return new SimSlot(this.#guests, options);
  }

  protect(reference: GuestReference): void {
    this.#guests.protect(reference);
  }

  runDirectories(): readonly RunDirectory[] {
    const qemus = this.#guests.living.filter(({ kind }) => kind === 'qemu');
    return qemus.map((qemu) => {
      const { socketPath } = qemu.reference;
      const destroy: RunDirectory['destroy'] = (done) =>
        this.#guests.kill(qemu, () => done(succeeded(socketPath)));
      return { socketPath, isProtected: qemu.isProtected, destroy };
    });
  }

  defer(work: () => void): void {
    this.#guests.later(TURN_US, work);
  }
}
