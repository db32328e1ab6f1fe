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
import { type Completion, DwcpError, failed, succeeded } from '../../src/util/errors.ts';
import { DirectIncoming } from './direct/incoming.ts';
import { SimRamFile } from './direct/ram-file.ts';
import { DiskIncoming } from './disk/incoming.ts';
import { gone, type HostGuests } from './host-guests.ts';
import { PAGE_BYTES } from './memory.ts';
import { QemuGuestModel } from './qemu-guest.ts';
import { QemuIncoming } from './qemu-incoming.ts';
import { QemuProcess } from './qemu-process.ts';
import { withTwin } from './qemu-twin.ts';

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
    const { former } = options;
    const keptRam = former && this.#guests.find(former.reference)?.ram;
    former?.kill(() => {});
    this.#guests.afterStart(() => {
      try {
        done(succeeded(this.#incoming(options, keptRam ?? null)));
      } catch (error) {
        if (!(error instanceof DwcpError)) throw error;
        done(failed(error));
      }
    });
  }

  #incoming(options: IncomingOptions, keptRam: SimRamFile | null): IncomingGuest {
    if (options.description.launch['memory'] === 'direct') {
      const ram = keptRam ?? new SimRamFile(options.description.memoryBytes / PAGE_BYTES);
      return new DirectIncoming(this.#guests, options, ram);
    }
    return withTwin(this.#guests, options, null, (twin) => {
      const [disk] = twin.process.block.images;
      return disk ? new DiskIncoming(twin, options, disk) : new QemuIncoming(twin, options);
    });
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    this.#guests.removeOrphans(this.kind, keep, done);
  }
}
