/** A simulated QEMU whose disk comes along, in the order of `src/hypervisors/qemu/disks/incoming.ts`. */
import { attempt } from '../../../src/hypervisors/page-rounds.ts';
import type { PrepareMemory } from '../../../src/hypervisors/qemu/incoming/hypervisor.ts';
import type {
  Guest,
  GuestReference,
  IncomingEndpoint,
  IncomingGuest,
  IncomingOptions,
} from '../../../src/ports/hypervisor.ts';
import { PAGE_DIGEST_BYTES } from '../../../src/ports/memory.ts';
import type { PageReceiver } from '../../../src/ports/transport.ts';
import { diskTransferId } from '../../../src/protocols/migration/page-space.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import type { HostGuests } from '../host-guests.ts';
import { PAGE_BYTES, SimRegion } from '../memory.ts';
import type { SimImage } from './image.ts';
import { storageOf } from './storage.ts';

/** Long enough for the source's fence to come first. */
const FLUSH_US = [200, 40_000] as const;

export function addSimDisks(
  guests: HostGuests,
  options: IncomingOptions,
  prepareMemory: PrepareMemory,
  done: Completion<IncomingGuest>,
): void {
  const { description } = options;
  const [disk] = description.disks ?? [];
  if (disk === undefined) return prepareMemory(options, done);
  const path = `/images/${description.name}-${disk.name}.raw`;
  const pageCount = disk.sizeBytes / PAGE_BYTES;
  const image = storageOf(guests.host).create({ path, pageCount, format: 'raw' });
  const launch = { ...description.launch, diskFiles: [path] };
  prepareMemory({ ...options, description: { ...description, launch } }, (memory) => {
    if (!memory.ok) return done(memory);
    const opened = attempt(() => new DiskIncoming(guests, memory.value, options, image));
    if (opened.ok) done(opened);
    else memory.value.discard(() => done(opened));
  });
}

export class DiskIncoming implements IncomingGuest {
  readonly endpoint: IncomingEndpoint = {};
  readonly #guests: HostGuests;
  readonly #memory: IncomingGuest;
  readonly #options: IncomingOptions;
  readonly #image: SimImage;
  readonly #receiver: PageReceiver;
  /** The image's page digests, taken when the image was closed. */
  #landed: Uint8Array = new Uint8Array(0);

  constructor(
    guests: HostGuests,
    memory: IncomingGuest,
    options: IncomingOptions,
    image: SimImage,
  ) {
    this.#guests = guests;
    this.#memory = memory;
    this.#options = options;
    this.#image = image;
    const { link, transferId, epoch, onFailure } = options;
    const name = { transferId: diskTransferId(transferId, 0), epoch };
    this.#receiver = link.receivePages({ ...name, region: new SimRegion(image) }, ({ error }) => {
      if (image.writer !== null) onFailure(error);
    });
    image.writer = guests.host.name;
  }

  get reference(): GuestReference {
    return this.#memory.reference;
  }

  loaded(done: Completion<void>): void {
    this.closeImage();
    this.#landed = this.#image.digests(0, this.#image.pageCount, this.#options.digestKey);
    this.#memory.loaded((loaded) => {
      if (!loaded.ok) return done(loaded);
      this.#guests.answer(done, () => succeeded(this.#image.flush()), FLUSH_US);
    });
  }

  digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const at = (firstPage - this.#options.description.memoryBytes / PAGE_BYTES) * PAGE_DIGEST_BYTES;
    if (at < 0) return this.#memory.digests(firstPage, pageCount, done);
    this.#guests.answer(done, () =>
      succeeded(this.#landed.slice(at, at + pageCount * PAGE_DIGEST_BYTES)),
    );
  }

  resume(done: Completion<Guest>): void {
    this.#memory.resume(done);
  }

  discard(done: Completion<void>): void {
    this.closeImage();
    this.#memory.discard(done);
  }

  closeImage(): void {
    if (this.#image.writer !== null) this.#receiver.close();
    this.#image.writer = null;
  }
}
