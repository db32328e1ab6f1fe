/** Reads the blocks of one disk from QEMU's NBD export, on native threads, and sends them in batches. */
import {
  createDiskContentIndex,
  type DiskContentIndex,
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
import { shell } from '../../../../util/shell.ts';
import { PageBatchSender } from './page-batches.ts';
import { DiskSurveyReceiver } from './survey.ts';

/** The bytes read per batch. More data gets larger batches, which keep a long link busy. */
const READ_BATCH_SIZING = { min: 8 * 2 ** 20, max: 64 * 2 ** 20, perUsedByte: 1 / 1024 };
/** The data that the index has room for. A compressed image holds more than the space it uses. */
const CONTENT_INDEX_SIZING = { min: 2 ** 30, perUsedByte: 4 };
/** The data that is read only to hash it: ahead of a survey, or to index a disk. Its hashes take 256 MiB. */
const READ_AHEAD_BYTES_MAX = 64 * 2 ** 30;

export class NbdReader implements DiskReader {
  sentPages = 0;
  scannedBytes = 0;
  readonly #outgoingDisk: OutgoingDisk;
  readonly #transferOptions: DiskTransferOptions;
  readonly #socketPath: string;
  readonly #hashSecret: Uint8Array;
  readonly #batchSender: PageBatchSender;
  readonly #blockHashReceiver: DiskSurveyReceiver | null;
  readonly #contentIndex: DiskContentIndex;
  #reader: NativeDiskReader | null = null;

  constructor(outgoing: OutgoingDisk, lane: DiskTransferOptions, socketPath: string) {
    const { disk, offer } = outgoing;
    this.#outgoingDisk = outgoing;
    this.#transferOptions = lane;
    this.#socketPath = socketPath;
    this.#hashSecret = Buffer.from(offer.secret, 'hex');
    const indexCapacityBytes = Math.max(
      CONTENT_INDEX_SIZING.min,
      disk.usedBytes * CONTENT_INDEX_SIZING.perUsedByte,
    );
    const indexCapacityPages = Math.min(
      blockCountOf(disk),
      Math.ceil(indexCapacityBytes / BLOCK_BYTES),
    );
    this.#contentIndex = createDiskContentIndex(this.#hashSecret, indexCapacityPages);
    this.#batchSender = new PageBatchSender(lane, blockCountOf(disk));
    try {
      this.#blockHashReceiver = offer.isSurveyed
        ? new DiskSurveyReceiver(lane, blockCountOf(disk))
        : null;
    } catch (error) {
      this.#batchSender.close();
      throw error;
    }
  }

  read(exportName: string, wantedBlocks: BlockSelection, done: Completion<void>): void {
    completeFromPromise(() => this.#read(exportName, wantedBlocks), done);
  }

  awaitWritten(done: Completion<void>): void {
    completeFromPromise(() => this.#batchSender.awaitWritten(), done);
  }

  counters(): PageSendCounters {
    const counters = this.#batchSender.counters();
    const receivedHashBytes = this.#blockHashReceiver?.receivedBytes ?? 0;
    return { ...counters, wireBytes: counters.wireBytes + receivedHashBytes };
  }

  startDeduplication(): void {
    const { link, memoryTransfer } = this.#transferOptions;
    link.shareDisk?.(memoryTransfer, this.#contentIndex);
  }

  stopDeduplication(): void {
    this.#contentIndex.close();
  }

  close(): void {
    this.#reader?.close();
    this.#blockHashReceiver?.close();
    this.#contentIndex.close();
    this.#batchSender.close();
  }

  async #read(exportName: string, wantedBlocks: BlockSelection): Promise<void> {
    this.#batchSender.check();
    const { region } = this.#batchSender;
    const { min, max, perUsedByte } = READ_BATCH_SIZING;
    const { usedBytes } = this.#outgoingDisk.disk;
    const batchBytes = Math.min(max, Math.max(min, Math.floor(usedBytes * perUsedByte)));
    const secret = this.#hashSecret;
    const reader = openDiskReader({
      region,
      socketPath: this.#socketPath,
      exportName,
      ...(wantedBlocks.kind === 'dirty'
        ? { bitmap: wantedBlocks.bitmap }
        : { contents: this.#contentIndex }),
      ...(wantedBlocks.kind === 'different' ? { secret } : {}),
    });
    this.#reader = reader;
    try {
      if (wantedBlocks.kind !== 'dirty' && this.#blockHashReceiver !== null) {
        const hashes = await readUntilSurveyed(reader, this.#blockHashReceiver);
        if (wantedBlocks.kind === 'none') return await readAheadWhile(reader, () => true);
        await reader.compareWith({ secret, ...hashes });
      }
      for (let scannedBytes = batchBytes; scannedBytes >= batchBytes; ) {
        const batch = await this.#batchSender.begin();
        scannedBytes = await reader.next(batch, batchBytes);
        this.scannedBytes += scannedBytes;
        this.#send(batch);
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
          hint: `Replace the file on the destination, or copy the source's image to another path: ${shell`--disk ${disk.name}=PATH`}.`,
        },
      );
    }
    this.sentPages += batch.size();
    this.#batchSender.send(batch);
  }
}

/** Both hosts read their disks at the same time, because the link is idle until they have. */
async function readUntilSurveyed(
  reader: NativeDiskReader,
  receiver: DiskSurveyReceiver,
): ReturnType<DiskSurveyReceiver['awaitComplete']> {
  let isWaiting = true;
  const survey = receiver.awaitComplete().finally(() => {
    isWaiting = false;
  });
  const [hashes] = await Promise.all([survey, readAheadWhile(reader, () => isWaiting)]);
  return hashes;
}

async function readAheadWhile(reader: NativeDiskReader, isWanted: () => boolean): Promise<void> {
  const stepBytes = READ_BATCH_SIZING.min;
  for (let bytes = 0; isWanted() && bytes < READ_AHEAD_BYTES_MAX; bytes += stepBytes)
    if ((await reader.readAhead(stepBytes)) < stepBytes) return;
}
