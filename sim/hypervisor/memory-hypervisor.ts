/** Starts and finds the simulated processes in which the shipped memory guest runs. */
import { MemoryGuest } from '../../src/hypervisors/memory/guest.ts';
import type {
  Guest,
  GuestDescription,
  GuestReference,
  Hypervisor,
  IncomingGuest,
  IncomingOptions,
} from '../../src/ports/hypervisor.ts';
import { type Completion, failed, succeeded } from '../../src/util/errors.ts';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import type { GuestProcess } from './guest-process.ts';
import type { HostGuests } from './host-guests.ts';
import { noRoomError } from './host-memory.ts';
import { SimMemoryProcess } from './memory-process.ts';

export function memoryGuestIn(guests: HostGuests, process: GuestProcess): MemoryGuest {
  const { declaredBytes } = process;
  return Object.assign(new MemoryGuest(new SimMemoryProcess(guests, process)), { declaredBytes });
}

export class MemoryHypervisorModel implements Hypervisor {
  readonly kind = 'memory';
  readonly #guests: HostGuests;

  constructor(guests: HostGuests) {
    this.#guests = guests;
  }

  adopt(reference: GuestReference, done: Completion<Guest | null>): void {
    this.#guests.adopt(reference, done, (process) => {
      return succeeded(memoryGuestIn(this.#guests, process));
    });
  }

  kill(reference: GuestReference, done: Completion<void>): void {
    this.#guests.killIfAlive(reference, done);
  }

  prepareIncoming(options: IncomingOptions, done: Completion<IncomingGuest>): void {
    if (options.former instanceof MemoryGuest) return options.former.resumeIncoming(options, done);
    const { description, epoch } = options;
    const { name: vm, memoryBytes } = description;
    this.#guests.afterStart(() => {
      const refusal = noRoomError(this.#guests, vm);
      if (refusal !== null) return done(failed(refusal));
      const pageCount = memoryBytes / PAGE_BYTES;
      const process = this.#guests.start({ kind: 'memory', vm, pageCount, epoch });
      memoryGuestIn(this.#guests, process).openIncoming(options, done);
    });
  }

  checkIncoming({ name }: GuestDescription, done: Completion<null>): void {
    this.#guests.answer(done, () => {
      const refusal = noRoomError(this.#guests, name);
      return refusal === null ? succeeded(null) : failed(refusal);
    });
  }

  markManaged(reference: GuestReference): void {
    this.#guests.markManaged(reference);
  }

  exitCauseOf(): 'unknown' {
    return 'unknown';
  }

  removeOrphans(keep: ReadonlySet<string>, done: Completion<readonly string[]>): void {
    this.#guests.removeOrphans(this.kind, keep, done);
  }
}
