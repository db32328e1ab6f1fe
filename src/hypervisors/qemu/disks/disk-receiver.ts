/** One disk on its way here: its blocks land in an image beside a QEMU that waits, and has not taken its disks yet. */
import { randomBytes } from 'node:crypto';
import { DISK_SECRET_BYTES, type DiskContents } from '../../../native.ts';
import type { IncomingOptions } from '../../../ports/hypervisor.ts';
import type { PageReceiver } from '../../../ports/transport.ts';
import type { DwcpError } from '../../../util/errors.ts';
import { guestError } from '../../../util/promised.ts';
import { type DiskOffer, pagesOf } from './disk-terms.ts';
import type { OpenTarget } from './images/open-image.ts';
import type { Target } from './images/targets.ts';
import { type Lane, laneOf } from './page-batches.ts';
import { SurveySender } from './survey.ts';

/** What landed is flushed as it comes, since the stopped guest waits for the last flush. */
const FLUSH_EVERY_MS = 250;

export class DiskReceiver {
  readonly offer: DiskOffer;
  readonly target: Target;
  readonly #opened: OpenTarget;
  readonly #lane: Lane;
  readonly #secret = randomBytes(DISK_SECRET_BYTES);
  readonly #receiver: PageReceiver;
  readonly #contents: DiskContents;
  readonly #onFailure: (error: DwcpError) => void;
  readonly #flushes: NodeJS.Timeout;
  #survey: SurveySender | null = null;
  #isFlushing = false;
  #flushedPages = 0;
  #closing: Promise<void> | null = null;

  constructor(opened: OpenTarget, index: number, options: IncomingOptions) {
    const { target, holds, image } = opened;
    // The comparison after the move needs the digests of the blocks that do not come, too.
    const isSurveyed = holds === 'departure' ? options.verify !== 'off' : holds !== 'zeros';
    this.offer = { file: target.file, holds, isSurveyed, secret: this.#secret.toString('hex') };
    this.target = target;
    this.#opened = opened;
    this.#onFailure = options.onFailure;
    this.#lane = laneOf(options, index);
    const { link, transferId, epoch } = this.#lane;
    const region = image.landing();
    this.#receiver = link.receivePages({ transferId, epoch, region }, ({ error }) =>
      this.#failed(error),
    );
    this.#contents = image.contents(this.#secret);
    link.shareDisk?.(this.#contents);
    this.#flushes = setInterval(() => this.#flush(), FLUSH_EVERY_MS);
  }

  /** Tells the source what the target holds, once the source has given the cue. Never rejects. */
  async survey(cue: Promise<unknown>): Promise<void> {
    try {
      await cue;
      if (!this.offer.isSurveyed || this.#closing !== null) return;
      this.#survey = new SurveySender(this.#lane, pagesOf(this.target.disk));
      await this.#survey.scan(
        this.#opened.image,
        this.offer.holds === 'departure' ? null : this.#secret,
      );
      await this.#survey.end();
    } catch (error) {
      this.#failed(error);
    }
  }

  /** Afterwards nothing of ours can write to the image, and all that was acknowledged outlives a power loss. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Of the image as it was closed, while the guest writes already. Asked for in order, once. */
  digests(firstPage: number, pageCount: number): Uint8Array {
    const { image } = this.#opened;
    const digests = image.digests(firstPage, pageCount);
    if (firstPage + pageCount === pagesOf(this.target.disk)) image.forgetDigests();
    return digests;
  }

  async #flush(): Promise<void> {
    const { landedPages } = this.#receiver.counters();
    if (this.#isFlushing || landedPages === this.#flushedPages) return;
    this.#flushedPages = landedPages;
    this.#isFlushing = true;
    await this.#opened.image.flush().catch((error: unknown) => this.#failed(error));
    this.#isFlushing = false;
  }

  #close(): Promise<void> {
    clearInterval(this.#flushes);
    this.#survey?.close();
    this.#contents.close();
    this.#receiver.close();
    return this.#opened.close();
  }

  #failed(error: unknown): void {
    if (this.#closing === null) this.#onFailure(guestError(error));
  }
}
