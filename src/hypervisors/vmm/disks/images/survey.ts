/**
 * A survey sends the source a keyed hash of each page in an existing target image, so that equal
 * pages are not copied. It reads the image itself, so it is correct even after a failed migration,
 * an agent crash or a power loss.
 *
 * 1. The source opens its receivers and sends the cue, a start signal. The cue is needed because a
 * transfer fails if its receiver is not open yet.
 * 2. The destination reads the target, sends the hashes, and then an end mark.
 * 3. Meanwhile the source hashes its own disk. At the end mark, it reads the blocks that differ.
 */
import { setTimeout as delay } from 'node:timers/promises';
import {
  createPageSet,
  createSparseRegion,
  type DiskImage,
  type DiskSurvey,
  type NativePageSet,
  type NativeRegion,
} from '../../../../native.ts';
import { PAGE_HASH_BYTES } from '../../../../ports/memory.ts';
import type { PageReceiver } from '../../../../ports/transport.ts';
import type { DiskTransferOptions } from '../../../../ports/vmm/disk-host.ts';
import type { DwcpError } from '../../../../util/errors.ts';
import { PAGE_BYTES } from '../../../../util/pages.ts';
import { copyCancelledError, PageBatchSender } from './page-batches.ts';

const HASHES_PER_PAGE = PAGE_BYTES / PAGE_HASH_BYTES;
const SURVEY_END_POLL_MS = 5;

/**
 * The number of pages needed to send a disk's page hashes: the pages that hold the hashes, plus one
 * as an end mark. The source's start signal uses the same format, for a disk of zero pages.
 */
function hashTransferPageCount(diskPageCount: number): number {
  return Math.ceil(diskPageCount / HASHES_PER_PAGE) + 1;
}

export class DiskSurveySender {
  readonly #batchSender: PageBatchSender;
  readonly #diskPageCount: number;

  constructor(lane: DiskTransferOptions, diskPageCount: number) {
    this.#batchSender = new PageBatchSender(lane, hashTransferPageCount(diskPageCount));
    this.#diskPageCount = diskPageCount;
  }

  /**
   * Reads the destination's existing image and sends the source a hash of each page, keyed with
   * `secret`. If `secret` is null, it only computes the digests with which the copy is later
   * verified.
   */
  async scanAndSendHashes(image: DiskImage, secret: Uint8Array | null): Promise<void> {
    const hashes = this.#batchSender.region;
    for (let firstPage = 0; firstPage < this.#diskPageCount; ) {
      const nonZeroPages = await this.#batchSender.begin();
      const survey = secret === null ? null : { secret, hashes, filled: nonZeroPages };
      firstPage += await image.scan(firstPage, this.#diskPageCount - firstPage, survey);
      this.#batchSender.send(nonZeroPages);
    }
  }

  async end(): Promise<void> {
    await this.#batchSender.awaitWritten();
    const endMarkerBatch = await this.#batchSender.begin();
    endMarkerBatch.add(endMarkerBatch.pageCount - 1);
    this.#batchSender.send(endMarkerBatch);
    await this.#batchSender.awaitWritten();
  }

  close(): void {
    this.#batchSender.close();
  }
}

export class DiskSurveyReceiver {
  readonly #hashes: NativeRegion;
  readonly #receivedHashPages: NativePageSet;
  readonly #receiver: PageReceiver;
  #error: DwcpError | null = null;

  constructor({ link, transferId, epoch, digestKey }: DiskTransferOptions, diskPageCount: number) {
    this.#hashes = createSparseRegion(hashTransferPageCount(diskPageCount));
    this.#receivedHashPages = createPageSet(hashTransferPageCount(diskPageCount));
    this.#receiver = link.receivePages(
      { transferId, epoch, digestKey, region: this.#hashes },
      ({ error }) => {
        this.#error ??= error;
      },
    );
  }

  /** The bytes of hashes received, excluding framing. */
  get receivedBytes(): number {
    return this.#receiver.counters().writtenBytes;
  }

  async awaitComplete(): Promise<Omit<DiskSurvey, 'secret'>> {
    while (this.#error === null) {
      this.#receiver.takeWrittenChunks(this.#receivedHashPages);
      if (this.#receivedHashPages.has(this.#receivedHashPages.pageCount - 1))
        return { hashes: this.#hashes, filled: this.#receivedHashPages };
      await delay(SURVEY_END_POLL_MS);
    }
    throw this.#error;
  }

  close(): void {
    this.#error ??= copyCancelledError();
    this.#hashes.close();
    this.#receiver.close();
  }
}
