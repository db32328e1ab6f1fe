/** A simulated QEMU whose disk comes along, in the order of `src/hypervisors/qemu/disks/incoming.ts`. */
import type { IncomingOptions } from '../../../src/ports/hypervisor.ts';
import { PAGE_DIGEST_BYTES } from '../../../src/ports/memory.ts';
import type { PageReceiver } from '../../../src/ports/transport.ts';
import { diskTransferId } from '../../../src/protocols/migration/page-space.ts';
import { type Completion, succeeded } from '../../../src/util/errors.ts';
import { SimRegion } from '../memory.ts';
import type { QemuGuestModel } from '../qemu-guest.ts';
import { QemuIncoming } from '../qemu-incoming.ts';
import type { SimImage } from './image.ts';

/** Long enough for the source's fence to come first. */
const FLUSH_US = [200, 40_000] as const;

export class DiskIncoming extends QemuIncoming {
  readonly #image: SimImage;
  readonly #receiver: PageReceiver;
  /** The image's page digests, taken when the image was closed. */
  #landed: Uint8Array = new Uint8Array(0);

  constructor(guest: QemuGuestModel, options: IncomingOptions, image: SimImage) {
    super(guest, options);
    this.#image = image;
    const { link, transferId, epoch, onFailure } = options;
    const name = { transferId: diskTransferId(transferId, 0), epoch };
    this.#receiver = link.receivePages({ ...name, region: new SimRegion(image) }, ({ error }) => {
      if (image.writer !== null) onFailure(error);
    });
    image.writer = guest.process.host;
  }

  override loaded(done: Completion<void>): void {
    this.closeImage();
    this.#landed = this.#image.digests(0, this.#image.pageCount, this.digestKey);
    super.loaded((loaded) => {
      if (!loaded.ok) return done(loaded);
      this.guest.guests.answer(done, () => succeeded(this.#image.flush()), FLUSH_US);
    });
  }

  override digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const { process, guests } = this.guest;
    const at = (firstPage - process.memory.pageCount) * PAGE_DIGEST_BYTES;
    if (at < 0) return super.digests(firstPage, pageCount, done);
    guests.answer(done, () =>
      succeeded(this.#landed.slice(at, at + pageCount * PAGE_DIGEST_BYTES)),
    );
  }

  override discard(done: Completion<void>): void {
    this.closeImage();
    super.discard(done);
  }

  closeImage(): void {
    if (this.#image.writer !== null) this.#receiver.close();
    this.#image.writer = null;
  }
}
