/** A simulated QEMU that takes its disk along, in the order of `src/hypervisors/qemu/disks/outgoing.ts`. */
import type { OutgoingOptions, RoundReport } from '../../../src/ports/hypervisor.ts';
import type { PageSender, SendEvent } from '../../../src/ports/transport.ts';
import { diskTransferId } from '../../../src/protocols/migration/page-space.ts';
import { type Completion, failed, succeeded } from '../../../src/util/errors.ts';
import { SimPageSet, SimRegion } from '../memory.ts';
import type { QemuGuestModel } from '../qemu-guest.ts';
import { QemuOutgoing } from '../qemu-outgoing.ts';
import type { SimImage } from './image.ts';

export class DiskOutgoing extends QemuOutgoing {
  readonly #guest: QemuGuestModel;
  readonly #image: SimImage;
  readonly #sender: PageSender;
  #passing: Completion<void> | null = null;
  #isClosed = false;

  constructor(
    guest: QemuGuestModel,
    wasRunning: boolean,
    options: OutgoingOptions,
    image: SimImage,
  ) {
    super(guest, wasRunning, options);
    this.#guest = guest;
    this.#image = image;
    image.trackAnew();
    const { link, transferId, epoch } = options;
    // The disk is read while the guest writes, so a round may be torn.
    const region = new SimRegion(image, () => guest.process.catchUp());
    const name = { transferId: diskTransferId(transferId, 0), epoch };
    this.#sender = link.sendPages({ ...name, region }, (event) => this.#sent(event, options));
  }

  override round(done: Completion<RoundReport>): void {
    this.#pass((passed) => (passed.ok ? super.round(done) : done(passed)));
  }

  override stopAndCopy(done: Completion<RoundReport>): void {
    super.stopAndCopy((stopped) => {
      if (stopped.ok) this.lastPass((passed) => done(passed.ok ? stopped : passed));
      else done(stopped);
    });
  }

  /** The only exact pass: the guest has stopped. */
  lastPass(done: Completion<void>): void {
    this.#pass(done);
  }

  override digests(firstPage: number, pageCount: number, done: Completion<Uint8Array>): void {
    const { process, guests } = this.#guest;
    const block = firstPage - process.memory.pageCount;
    if (block < 0) return super.digests(firstPage, pageCount, done);
    guests.answer(done, () => succeeded(this.#image.digests(block, pageCount, this.digestKey)));
  }

  override abort(done: Completion<void>): void {
    this.#close();
    super.abort(done);
  }

  override destroySource(done: Completion<void>): void {
    this.#close();
    super.destroySource(done);
  }

  #pass(done: Completion<void>): void {
    if (this.#isClosed) return;
    this.#guest.process.catchUp();
    const dirty = new SimPageSet(this.#image.pageCount);
    this.#image.scan(dirty);
    this.#passing = done;
    this.#sender.send(dirty);
  }

  #sent(event: SendEvent, { onFailure }: OutgoingOptions): void {
    if (this.#isClosed) return;
    const done = this.#passing;
    this.#passing = null;
    if (event.type !== 'failed') done?.(succeeded(undefined));
    else if (done === null) onFailure(event.error);
    else done(failed(event.error));
  }

  #close(): void {
    if (!this.#isClosed) this.#sender.close();
    this.#isClosed = true;
  }
}
