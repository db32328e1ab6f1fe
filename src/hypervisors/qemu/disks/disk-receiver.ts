/** The receiver of one disk. Blocks land in the image while the twin waits with its disks inactive. */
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

/** Regular flushes keep the last flush short, which counts as downtime. */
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
    const { link, transferId, epoch, digestKey } = this.#lane;
    const region = image.landing();
    this.#receiver = link.receivePages({ transferId, epoch, digestKey, region }, ({ error }) =>
      this.#failed(error),
    );
    this.#contents = image.contents(this.#secret);
    link.shareDisk?.(this.#contents);
    this.#flushes = setInterval(() => this.#flush(), FLUSH_EVERY_MS);
  }

  /** Sends the survey of the target after the source's cue. Never rejects. */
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

  /** Resolves once dwcp can no longer write the image and every acknowledged block is durable. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /** Digests of the image at `close`, before any guest write. Reading the last page frees all digests. */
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
