/**
 * Reads a simulated QEMU's NBD export a few blocks at a time while the guest writes, so a pass may
 * mix old and new blocks.
 */
import { PAGE_HASH_BYTES } from '../../../src/ports/memory.ts';
import type { PageSendCounters, PageSender } from '../../../src/ports/transport.ts';
import type {
  BlockSelection,
  Closable,
  DiskReader,
  DiskTransferOptions,
} from '../../../src/ports/vmm/disk-host.ts';
import type { OutgoingDisk } from '../../../src/ports/vmm/disk-parameters.ts';
import { blockCountOf } from '../../../src/protocols/vmm/disks/copied-disks.ts';
import {
  type Completion,
  DwcpError,
  failed,
  type Outcome,
  succeeded,
} from '../../../src/util/errors.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { HostGuests } from '../host-guests.ts';
import { SimMemory, SimPageSet, SimRegion } from '../memory.ts';
import type { BlockExport } from './block-layer.ts';
import { receiveSurvey } from './surveys.ts';

const BLOCKS_PER_READ = 6;
const READ_US = [100, 4_000] as const;

export class SimDiskReader implements DiskReader {
  sentPages = 0;
  scannedBytes = 0;
  readonly #guests: HostGuests;
  readonly #socketPath: string;
  readonly #staging: SimMemory;
  readonly #sender: PageSender;
  readonly #surveyReceiver: Closable | null = null;
  #survey: Uint8Array | null = null;
  /** Of the first blocks, as they were while the survey was awaited. */
  readonly #earlyHashes: Uint8Array[] = [];
  #batchesInFlight = 0;
  #error: DwcpError | null = null;
  #waiting: { readonly isOver: () => boolean; readonly done: Completion<void> } | null = null;

  constructor(
    guests: HostGuests,
    { disk, offer }: OutgoingDisk,
    lane: DiskTransferOptions,
    socketPath: string,
  ) {
    const { link, ...name } = lane;
    this.#guests = guests;
    this.#socketPath = socketPath;
    this.#staging = new SimMemory(blockCountOf(disk));
    this.#sender = link.sendPages({ ...name, region: new SimRegion(this.#staging) }, (event) => {
      if (event.type === 'failed') this.#error ??= event.error;
      else this.#batchesInFlight -= 1;
      this.#wake();
    });
    if (!offer.isSurveyed) return;
    this.#surveyReceiver = receiveSurvey(guests, lane, (survey) => {
      if (survey.ok) this.#survey = survey.value;
      else this.#error ??= survey.error;
      this.#wake();
    });
  }

  read(exportName: string, wanted: BlockSelection, done: Completion<void>): void {
    const { pageCount } = this.#staging;
    const batch = new SimPageSet(pageCount);
    const readFrom = (first: number): void =>
      this.#guests.later(READ_US, () => {
        const served = this.#export(exportName);
        this.scannedBytes = 0;
        if (!served.ok) return done(served);
        const end = Math.min(pageCount, first + BLOCKS_PER_READ);
        for (let block = first; block < end; block += 1) {
          if (!this.#isWanted(served.value, wanted, block)) continue;
          this.#staging.writePage(block, served.value.node.image.page(block));
          batch.add(block);
        }
        if (end === pageCount) return done(succeeded(this.#send(batch)));
        this.scannedBytes = end * PAGE_BYTES;
        readFrom(end);
      });
    if (wanted.kind === 'dirty' || this.#surveyReceiver === null) return readFrom(0);
    this.#hashUntilSurveyed(exportName, (surveyed) =>
      surveyed.ok && wanted.kind === 'different' ? readFrom(0) : done(surveyed),
    );
  }

  awaitWritten(done: Completion<void>): void {
    this.#waiting = { isOver: () => this.#batchesInFlight === 0, done };
    this.#wake();
  }

  counters(): PageSendCounters {
    return this.#sender.counters();
  }

  /** Does nothing: the simulated link never sends a memory page as a reference to a disk block. */
  startDeduplication(): void {}

  stopDeduplication(): void {}

  close(): void {
    this.#error ??= new DwcpError('ERR_DWCP_CANCELLED', 'the reader is closed');
    this.#surveyReceiver?.close();
    this.#sender.close();
    this.#wake();
  }

  #hashUntilSurveyed(exportName: string, done: Completion<void>): void {
    const hashes = this.#earlyHashes;
    if (this.#survey !== null || hashes.length === this.#staging.pageCount) {
      this.#waiting = { isOver: () => this.#survey !== null, done };
      return this.#wake();
    }
    this.#guests.later(READ_US, () => {
      const served = this.#export(exportName);
      if (!served.ok) return done(served);
      const end = Math.min(this.#staging.pageCount, hashes.length + BLOCKS_PER_READ);
      while (hashes.length < end) hashes.push(served.value.node.image.hashes(hashes.length, 1));
      this.#hashUntilSurveyed(exportName, done);
    });
  }

  #export(name: string): Outcome<BlockExport> {
    if (this.#error !== null) return failed(this.#error);
    const qemu = this.#guests.liveProcesses.find(
      ({ block }) => block.serverPath === this.#socketPath,
    );
    qemu?.catchUp();
    const served = qemu?.block.exports.get(name);
    if (served?.isClosing === false && qemu?.isFrozen === false) return succeeded(served);
    return failed(new DwcpError('ERR_DWCP_STORAGE', `QEMU does not serve ${name}`));
  }

  /** One batch for each pass, because the checker `ledger` expects no second batch in flight. */
  #send(batch: SimPageSet): void {
    if (batch.size() === 0) return;
    this.sentPages += batch.size();
    this.#batchesInFlight += 1;
    this.#sender.send(batch);
  }

  #isWanted({ node, bitmaps }: BlockExport, wanted: BlockSelection, block: number): boolean {
    if (wanted.kind === 'dirty') return bitmaps.get(wanted.bitmap)?.blocks.has(block) === true;
    if (this.#survey === null) return !node.image.isZero(block);
    const destinationHash = this.#survey.subarray(
      block * PAGE_HASH_BYTES,
      (block + 1) * PAGE_HASH_BYTES,
    );
    const ownHash = this.#earlyHashes[block] ?? node.image.hashes(block, 1);
    return Buffer.compare(destinationHash, ownHash) !== 0;
  }

  #wake(): void {
    const [waiting, error] = [this.#waiting, this.#error];
    if (waiting === null || (error === null && !waiting.isOver())) return;
    this.#waiting = null;
    this.#guests.answer(waiting.done, () =>
      error === null ? succeeded(undefined) : failed(error),
    );
  }
}
