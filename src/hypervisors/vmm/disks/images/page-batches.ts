/**
 * Sends more pages than fit in memory: only a few batches are in flight, and each frees its memory
 * once acknowledged.
 */
import {
  createPageSet,
  createSparseRegion,
  dropPages,
  type NativePageSet,
  type NativeRegion,
} from '../../../../native.ts';
import type { PageSendCounters, PageSender, SendEvent } from '../../../../ports/transport.ts';
import type { Lane } from '../../../../ports/vmm/disk-host.ts';
import { DwcpError } from '../../../../util/errors.ts';

const BATCHES_MAX = 4;

export class PageBatches {
  readonly region: NativeRegion;
  readonly #pageCount: number;
  readonly #sender: PageSender;
  /** Batches in flight, oldest first. No page is in two batches. */
  readonly #underWay: NativePageSet[] = [];
  #wake: () => void = () => {};
  #error: DwcpError | null = null;

  constructor({ link, ...name }: Lane, pageCount: number) {
    this.#pageCount = pageCount;
    this.region = createSparseRegion(pageCount);
    this.#sender = link.sendPages({ ...name, region: this.region }, (event) => this.#sent(event));
  }

  counters(): PageSendCounters {
    return this.#sender.counters();
  }

  /**
   * Waits until fewer than `BATCHES_MAX` batches are in flight, then returns an empty batch to
   * fill.
   */
  async begin(): Promise<NativePageSet> {
    await this.#atMost(BATCHES_MAX - 1);
    return createPageSet(this.#pageCount);
  }

  send(pages: NativePageSet): void {
    this.check();
    if (pages.size() === 0) return;
    this.#underWay.push(pages);
    this.#sender.send(pages);
  }

  landed(): Promise<void> {
    return this.#atMost(0);
  }

  /** Throws once the transfer has failed or was closed. */
  check(): void {
    if (this.#error !== null) throw this.#error;
  }

  close(): void {
    this.#error ??= new DwcpError(
      'ERR_DWCP_CANCELLED',
      'the disk copy was cancelled because its migration has ended',
      { hint: 'See why the migration ended with: dwcp migrations' },
    );
    // Close the region before the sender. Otherwise the link's deduplication cache would scan the
    // whole sparse region for pages to keep.
    this.region.close();
    this.#sender.close();
    this.#wake();
  }

  #sent(event: SendEvent): void {
    if (event.type === 'failed') this.#error ??= event.error;
    const landed = this.#error === null ? this.#underWay.shift() : undefined;
    if (landed !== undefined) dropPages(this.region, landed);
    this.#wake();
  }

  async #atMost(batches: number): Promise<void> {
    for (this.check(); this.#underWay.length > batches; this.check()) {
      await new Promise<void>((wake) => {
        this.#wake = wake;
      });
    }
  }
}
