/**
 * A survey tells the source a keyed hash of each page that a target holds. The survey reads the
 * image itself, so it need not trust the remains of a failed migration, a dead agent or a power loss.
 *
 *   source       opens its receivers, sends the cue           ...        sees the end mark, reads its disk
 *   destination                 sees the cue, reads the target, sends hashes, then the end mark
 *
 * The cue is there because a transfer fails when nobody receives it yet.
 */
import { setTimeout as delay } from 'node:timers/promises';
import {
  createPageSet,
  createSparseRegion,
  type DiskImage,
  type DiskSurvey,
  dropPages,
  type NativePageSet,
  type NativeRegion,
} from '../../../../native.ts';
import { PAGE_HASH_BYTES } from '../../../../ports/memory.ts';
import type { Lane } from '../../../../ports/qemu/disk-host.ts';
import type { PageReceiver } from '../../../../ports/transport.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { PAGE_BYTES } from '../../memory.ts';
import { PageBatches } from './page-batches.ts';

const HASHES_PER_PAGE = PAGE_BYTES / PAGE_HASH_BYTES;
/** Whole pages of hashes, so that no such page is sent twice. */
const SCAN_PAGES = 64 * HASHES_PER_PAGE;
const POLL_MS = 5;

/** A survey is the pages of hashes plus one page as end mark. The cue is the survey of an empty disk. */
function surveyPagesOf(diskPages: number): number {
  return Math.ceil(diskPages / HASHES_PER_PAGE) + 1;
}

export class SurveySender {
  readonly #batches: PageBatches;
  readonly #diskPages: number;

  constructor(lane: Lane, diskPages: number) {
    this.#batches = new PageBatches(lane, surveyPagesOf(diskPages));
    this.#diskPages = diskPages;
  }

  /** Without a secret the image is read for its digests alone. */
  async scan(image: DiskImage, secret: Uint8Array | null): Promise<void> {
    const hashes = this.#batches.region;
    for (let first = 0; first < this.#diskPages; first += SCAN_PAGES) {
      const count = Math.min(SCAN_PAGES, this.#diskPages - first);
      const filled = await this.#batches.begin();
      await image.scan(first, count, secret === null ? null : { secret, hashes, filled });
      this.#batches.send(filled);
    }
  }

  async end(): Promise<void> {
    await this.#batches.landed();
    const mark = await this.#batches.begin();
    mark.add(mark.pageCount - 1);
    this.#batches.send(mark);
    await this.#batches.landed();
  }

  close(): void {
    this.#batches.close();
  }
}

export class SurveyReceiver {
  readonly #hashes: NativeRegion;
  readonly #landed: NativePageSet;
  readonly #receiver: PageReceiver;
  #error: DwcpError | null = null;

  constructor({ link, transferId, epoch, digestKey }: Lane, diskPages: number) {
    this.#hashes = createSparseRegion(surveyPagesOf(diskPages));
    this.#landed = createPageSet(surveyPagesOf(diskPages));
    this.#receiver = link.receivePages(
      { transferId, epoch, digestKey, region: this.#hashes },
      ({ error }) => {
        this.#error ??= error;
      },
    );
  }

  /** The bytes of hashes received, excluding framing. */
  get receivedBytes(): number {
    return this.#receiver.counters().landedBytes;
  }

  async whole(): Promise<DiskSurvey['hashes']> {
    while (this.#error === null) {
      this.#receiver.takeLanded(this.#landed);
      if (this.#landed.has(this.#landed.pageCount - 1)) return this.#hashes;
      await delay(POLL_MS);
    }
    throw this.#error;
  }

  /** Gives the memory of the hashes back. The transfer stays open: its last acknowledgement may have to be repeated. */
  drop(): void {
    if (this.#error === null) dropPages(this.#hashes, this.#landed);
  }

  close(): void {
    this.#error ??= new DwcpError('ERR_DWCP_CANCELLED', 'the migration of the disk has ended');
    this.#hashes.close();
    this.#receiver.close();
  }
}
