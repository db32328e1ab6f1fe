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
import type { DiskTransferOptions } from '../../../../ports/vmm/disk-host.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { PAGE_BYTES } from '../../../../util/pages.ts';
import { formatBytes } from '../../../../util/units.ts';

const IN_FLIGHT_BATCHES_MAX = 4;
/** Little of a disk is sent twice, so its hashes for deltas get only 264 MiB. */
const HASHED_PAGES_MAX = 2 ** 21;

export class PageBatchSender {
  readonly region: NativeRegion;
  readonly #pageCount: number;
  readonly #sender: PageSender;
  /** Batches in flight, oldest first. No page is in two batches. */
  readonly #inFlightBatches: NativePageSet[] = [];
  /** Resolves once the memory of all finished batches is freed. */
  #batchesFreed: Promise<void> = Promise.resolve();
  #wakeWaiter: () => void = () => {};
  #error: DwcpError | null = null;

  constructor({ link, ...name }: DiskTransferOptions, pageCount: number) {
    this.#pageCount = pageCount;
    this.region = reserveSparseRegion(pageCount);
    this.#sender = link.sendPages(
      { ...name, region: this.region, hashedPagesMax: HASHED_PAGES_MAX },
      (event) => this.#onSendEvent(event),
    );
  }

  counters(): PageSendCounters {
    return this.#sender.counters();
  }

  /**
   * Waits until fewer than `IN_FLIGHT_BATCHES_MAX` batches are in flight, then returns an empty batch to
   * fill.
   */
  async begin(): Promise<NativePageSet> {
    await this.#awaitInFlightAtMost(IN_FLIGHT_BATCHES_MAX - 1);
    // A new pass may read pages of the last one, which a late drop would turn into zeros.
    await this.#batchesFreed;
    this.check();
    return createPageSet(this.#pageCount);
  }

  send(pages: NativePageSet): void {
    this.check();
    if (pages.size() === 0) return;
    this.#inFlightBatches.push(pages);
    this.#sender.send(pages);
  }

  /** Frees the memory of a batch that is not in flight. */
  #freeBatch(pages: NativePageSet): void {
    this.#batchesFreed = this.#batchesFreed
      .then(() => (this.#error === null ? dropPages(this.region, pages) : undefined))
      .catch((error: unknown) => {
        this.#error ??= error as DwcpError;
      });
  }

  awaitWritten(): Promise<void> {
    return this.#awaitInFlightAtMost(0);
  }

  /** Throws once the transfer has failed or was closed. */
  check(): void {
    if (this.#error !== null) throw this.#error;
  }

  close(): void {
    this.#error ??= copyCancelledError();
    // Close the region before the sender. Otherwise the link's deduplication cache would scan the
    // whole sparse region for pages to keep.
    this.region.close();
    this.#sender.close();
    this.#wakeWaiter();
  }

  #onSendEvent(event: SendEvent): void {
    if (event.type === 'failed') this.#error ??= event.error;
    const writtenBatch = this.#error === null ? this.#inFlightBatches.shift() : undefined;
    if (writtenBatch !== undefined) this.#freeBatch(writtenBatch);
    this.#wakeWaiter();
  }

  async #awaitInFlightAtMost(batches: number): Promise<void> {
    for (this.check(); this.#inFlightBatches.length > batches; this.check()) {
      await new Promise<void>((wake) => {
        this.#wakeWaiter = wake;
      });
    }
  }
}

function reserveSparseRegion(pageCount: number): NativeRegion {
  try {
    return createSparseRegion(pageCount);
  } catch (cause) {
    if (!(cause instanceof DwcpError) || cause.errno !== 'ENOMEM') throw cause;
    const what = `the agent has no address space left to copy a disk of ${formatBytes(pageCount * PAGE_BYTES)}: the disks that one host sends at a time may add up to about 48 TiB`;
    throw new DwcpError('ERR_DWCP_LIMIT', what, {
      cause,
      hint: 'Wait for other migrations, or share a disk: --disk NAME=shared. The limit is far lower with vm.overcommit_memory=2 or a limit on the address space.',
    });
  }
}

export function copyCancelledError(): DwcpError {
  return new DwcpError(
    'ERR_DWCP_CANCELLED',
    'the disk copy was cancelled because its migration has ended',
    { hint: 'See why the migration ended with: dwcp migrations' },
  );
}
