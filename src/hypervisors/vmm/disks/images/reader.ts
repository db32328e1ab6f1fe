/** Reads the blocks of one disk from QEMU's NBD export, on native threads, and sends them in batches. */
import {
  createDiskContentIndex,
  type DiskContentIndex,
  type DiskSurvey,
  type NativeDiskReader,
  type NativePageSet,
  openDiskReader,
} from '../../../../native.ts';
import type { PageSendCounters } from '../../../../ports/transport.ts';
import type {
  BlockSelection,
  DiskReader,
  DiskTransferOptions,
} from '../../../../ports/vmm/disk-host.ts';
import type { OutgoingDisk } from '../../../../ports/vmm/disk-parameters.ts';
import { BLOCK_BYTES, blockCountOf } from '../../../../protocols/vmm/disks/copied-disks.ts';
import { type Completion, DwcpError } from '../../../../util/errors.ts';
import { completeFromPromise } from '../../../../util/promised.ts';
import { PageBatches } from './page-batches.ts';
import { SurveyReceiver } from './survey.ts';

/** The bytes read per batch. More data gets larger batches, which keep a long link busy. */
const BATCH_BYTES = { min: 8 * 2 ** 20, max: 64 * 2 ** 20, perUsedByte: 1 / 1024 };
/** The data that the index has room for. A compressed image holds more than the space it uses. */
const INDEX_CAPACITY_BYTES = { min: 2 ** 30, perUsedByte: 4 };

export class NbdReader implements DiskReader {
  sentPages = 0;
  scannedBytes = 0;
  readonly #outgoingDisk: OutgoingDisk;
  readonly #lane: DiskTransferOptions;
  readonly #socketPath: string;
  readonly #hashSecret: Uint8Array;
  readonly #batches: PageBatches;
  readonly #surveyReceiver: SurveyReceiver | null;
  readonly #contentIndex: DiskContentIndex;
  #survey: DiskSurvey | null = null;
  #reader: NativeDiskReader | null = null;

  constructor(outgoing: OutgoingDisk, lane: DiskTransferOptions, socketPath: string) {
    const { disk, offer } = outgoing;
    this.#outgoingDisk = outgoing;
    this.#lane = lane;
    this.#socketPath = socketPath;
    this.#hashSecret = Buffer.from(offer.secret, 'hex');
    const dataBytes = Math.max(
      INDEX_CAPACITY_BYTES.min,
      disk.usedBytes * INDEX_CAPACITY_BYTES.perUsedByte,
    );
    const indexedPages = Math.min(blockCountOf(disk), Math.ceil(dataBytes / BLOCK_BYTES));
    this.#contentIndex = createDiskContentIndex(this.#hashSecret, indexedPages);
    this.#batches = new PageBatches(lane, blockCountOf(disk));
    try {
      this.#surveyReceiver = offer.isSurveyed ? new SurveyReceiver(lane, blockCountOf(disk)) : null;
    } catch (error) {
      this.#batches.close();
      throw error;
    }
  }

  awaitBlockHashes(done: Completion<void>): void {
    completeFromPromise(async () => {
      const hashes = await this.#surveyReceiver?.awaitComplete();
      if (hashes !== undefined) this.#survey = { secret: this.#hashSecret, ...hashes };
    }, done);
  }

  read(exportName: string, wantedBlocks: BlockSelection, done: Completion<void>): void {
    completeFromPromise(() => this.#read(exportName, wantedBlocks), done);
  }

  awaitWritten(done: Completion<void>): void {
    completeFromPromise(() => this.#batches.awaitWritten(), done);
  }

  counters(): PageSendCounters {
    const counters = this.#batches.counters();
    const surveyBytes = this.#surveyReceiver?.receivedBytes ?? 0;
    return { ...counters, wireBytes: counters.wireBytes + surveyBytes };
  }

  startDeduplication(): void {
    this.#lane.link.shareDisk?.(this.#contentIndex);
  }

  stopDeduplication(): void {
    this.#contentIndex.close();
  }

  close(): void {
    this.#reader?.close();
    this.#surveyReceiver?.close();
    this.#contentIndex.close();
    this.#batches.close();
  }

  async #read(exportName: string, wantedBlocks: BlockSelection): Promise<void> {
    this.#batches.check();
    const { region } = this.#batches;
    const { min, max, perUsedByte } = BATCH_BYTES;
    const { usedBytes } = this.#outgoingDisk.disk;
    const batchBytes = Math.min(max, Math.max(min, Math.floor(usedBytes * perUsedByte)));
    const survey =
      wantedBlocks.kind === 'different' && this.#survey ? { survey: this.#survey } : {};
    const pages =
      wantedBlocks.kind === 'dirty'
        ? { bitmap: wantedBlocks.bitmap }
        : { contents: this.#contentIndex, ...survey };
    const reader = openDiskReader({ region, socketPath: this.#socketPath, exportName, ...pages });
    this.#reader = reader;
    try {
      for (let scannedBytes = batchBytes; scannedBytes >= batchBytes; ) {
        const batch = await this.#batches.begin();
        scannedBytes = await reader.next(batch, batchBytes);
        this.scannedBytes += scannedBytes;
        if (wantedBlocks.kind === 'index') this.#batches.freeBatch(batch);
        else this.#send(batch);
      }
    } finally {
      this.scannedBytes = 0;
      reader.close();
    }
  }

  #send(batch: NativePageSet): void {
    const { disk, offer } = this.#outgoingDisk;
    if (offer.holds === 'medium' && batch.size() > 0) {
      throw new DwcpError(
        'ERR_DWCP_LOCAL_DISK',
        `the read-only image ${disk.file} differs between the two hosts, so the VM cannot use the destination's file`,
        {
          hint: `Replace the file on the destination, or copy the source's image to another path: --disk ${disk.name}=PATH.`,
        },
      );
    }
    this.sentPages += batch.size();
    this.#batches.send(batch);
  }
}
