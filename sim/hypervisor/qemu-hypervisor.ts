/**
 * The Hypervisor port over the QEMU model: the same steps in the same order as `src/hypervisors/qemu/`,
 * with commands and events that take their time.
 */
import type {
  Guest,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../src/ports/hypervisor.ts';
import { assert } from '../../src/util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { DiskIncoming } from './disk/incoming.ts';
import { gone, type HostGuests } from './host-guests.ts';
import { PAGE_BYTES } from './memory.ts';
import { QemuGuestModel } from './qemu-guest.ts';
import { QemuIncoming } from './qemu-incoming.ts';
import { QemuProcess } from './qemu-process.ts';

export class QemuHypervisorModel implements Hypervisor {
  readonly kind = 'qemu';
  readonly #guests: HostGuests;

  constructor(guests: HostGuests) {
    this.#guests = guests;
  }

  adopt(reference: GuestReference, done: Completion<Guest>): void {
    this.#guests.adopt(reference, done, (process) => {
      if (!(process instanceof QemuProcess)) return failed(gone(reference.name));
      return succeeded(new QemuGuestModel(this.#guests, process));
    });
  }

  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    const { description, epoch } = options;
    this.#guests.afterStart(() => {
      const pageCount = description.memoryBytes / PAGE_BYTES;
      const diskPages = (description.disks?.[0]?.sizeBytes ?? 0) / PAGE_BYTES;
      const vm = description.name;
      const process = this.#guests.start({ kind: 'qemu', vm, pageCount, diskPages, epoch });
      assert(process instanceof QemuProcess, 'a QEMU was started');
      process.listen();
      try {
        const parts = [new QemuGuestModel(this.#guests, process), options] as const;
        const { disk } = process;
        done(succeeded(disk ? new DiskIncoming(...parts, disk) : new QemuIncoming(...parts)));
      } catch (error) {
        process.kill();
        if (!(error instanceof DwcpError)) throw error;
        done(failed(error));
      }
    });
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    this.#guests.removeOrphans(this.kind, keep, done);
  }
}
