/**
 * The sender of one disk of a running QEMU. Dirty bitmaps name the changed blocks, and native threads read them from a
 * read-only export. The guest waits for neither. A write during a pass goes into the next pass's bitmap, so only the
 * pass after the guest stops is exact.
 */
import {
  type DiskContents,
  dropPages,
  indexDisk,
  type NativeDiskReader,
  type NativePageSet,
  openDiskReader,
  type WantedPages,
} from '../../../native.ts';
import type { PageSendCounters } from '../../../ports/transport.ts';
import { DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../memory.ts';
import type { Qmp } from '../qmp.ts';
import { DirtyBitmaps } from './dirty-bitmaps.ts';
import { type CopiedDisk, type DiskOffer, pagesOf } from './disk-terms.ts';
import { type Lane, PageBatches } from './page-batches.ts';
import { SurveyReceiver } from './survey.ts';

/** The bytes read per batch. A batch costs a bit for every page of the disk, so a large disk gets large batches. */
const BATCH_BYTES = { min: 8 * 2 ** 20, max: 64 * 2 ** 20, perDiskByte: 1 / 4096 };

export interface DiskSenderParts {
  readonly qmp: Qmp;
  readonly disk: CopiedDisk;
  readonly offer: DiskOffer;
  readonly lane: Lane;
  /** Where QEMU's server of exports listens. */
  readonly socketPath: string;
}

export class DiskSender {
  readonly disk: CopiedDisk;
  readonly offer: DiskOffer;
  readonly #parts: DiskSenderParts;
  readonly #secret: Uint8Array;
  readonly #bitmaps: DirtyBitmaps;
  readonly #batches: PageBatches;
  readonly #survey: SurveyReceiver | null;
  readonly #contents: DiskContents;
  #reader: NativeDiskReader | null = null;
  #unreadBytes: number;
  #sentPages = 0;

  constructor(parts: DiskSenderParts) {
    const { qmp, disk, offer, lane } = parts;
    this.disk = disk;
    this.offer = offer;
    this.#parts = parts;
    this.#secret = Buffer.from(offer.secret, 'hex');
    this.#unreadBytes = disk.usedBytes;
    this.#bitmaps = new DirtyBitmaps(qmp, disk);
    this.#contents = indexDisk(this.#secret, pagesOf(disk));
    this.#batches = new PageBatches(lane, pagesOf(disk));
    try {
      this.#survey = offer.isSurveyed ? new SurveyReceiver(lane, pagesOf(disk)) : null;
    } catch (error) {
      this.#batches.close();
      throw error;
    }
  }

  /** An estimate of the bytes still to be read or acknowledged. */
  get remainingBytes(): number {
    return this.#unreadBytes + this.#batches.counters().pendingPages * PAGE_BYTES;
  }

  /** The total over all passes. */
  get sentPages(): number {
    return this.#sentPages;
  }

  /** The survey counts among the bytes on the wire. */
  counters(): PageSendCounters {
    const counters = this.#batches.counters();
    return { ...counters, wireBytes: counters.wireBytes + (this.#survey?.receivedBytes ?? 0) };
  }

  /** Sends all that the target lacks, and waits until that has landed. */
  async firstPass(): Promise<void> {
    if (this.offer.holds === 'departure') await this.#sendSinceDeparture();
    else await this.#sendDifferent();
    await this.landed();
  }

  /** Sends the blocks dirtied since the previous pass began. Await `landed` before the next pass. */
  async pass(): Promise<void> {
    await this.measure();
    if (this.#unreadBytes === 0) return;
    await this.#bitmaps.exportDirty((name, bitmap) => this.#read(name, { bitmap }));
  }

  landed(): Promise<void> {
    return this.#batches.landed();
  }

  /** Brings `remainingBytes` up to date, between passes. */
  async measure(): Promise<void> {
    this.#unreadBytes = await this.#bitmaps.dirtyBytes();
  }

  /** Throws `ERR_DWCP_GUEST_STATE` if the disk was written after the last pass: the move would lose that write. */
  async checkAllSent(): Promise<void> {
    if ((await this.#bitmaps.dirtyBytes()) === 0) return;
    const what = `disk "${this.disk.name}" was written after its guest had stopped`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Move the VM again.' });
  }

  /** After the first pass: pages of memory that lie on this disk go by name. */
  startNaming(): void {
    this.#parts.lane.link.shareDisk?.(this.#contents);
  }

  stopNaming(): void {
    this.#contents.close();
  }

  /** Asks nothing of QEMU, which may be frozen or gone. */
  close(): void {
    this.#reader?.close();
    this.#survey?.close();
    this.#contents.close();
    this.#batches.close();
  }

  async #sendDifferent(): Promise<void> {
    const hashes = await this.#survey?.whole();
    const survey = hashes === undefined ? {} : { survey: { secret: this.#secret, hashes } };
    await this.#bitmaps.begin(null);
    await this.#bitmaps.export((name) => this.#read(name, { ...survey, contents: this.#contents }));
    this.#survey?.drop();
  }

  async #sendSinceDeparture(): Promise<void> {
    // The time in which the destination reads its image is enough to index the disk here.
    if (this.#survey !== null && this.#parts.lane.link.codecPolicy().kind !== 'raw') {
      const drop = (pages: NativePageSet): void => dropPages(this.#batches.region, pages);
      await this.#bitmaps.export((name) => this.#read(name, { contents: this.#contents }, drop));
    }
    await this.#survey?.whole();
    await this.#bitmaps.begin(this.#parts.lane.epoch - 1);
    await this.pass();
  }

  async #read(
    exportName: string,
    wanted: WantedPages,
    take = (pages: NativePageSet): void => this.#send(pages),
  ): Promise<void> {
    this.#batches.check();
    const { region } = this.#batches;
    const { min, max, perDiskByte } = BATCH_BYTES;
    const batchBytes = Math.min(max, Math.max(min, Math.floor(this.disk.sizeBytes * perDiskByte)));
    const reader = openDiskReader({
      region,
      socketPath: this.#parts.socketPath,
      exportName,
      ...wanted,
    });
    this.#reader = reader;
    try {
      for (let seenBytes = batchBytes; seenBytes >= batchBytes; ) {
        const pages = await this.#batches.begin();
        seenBytes = await reader.next(pages, batchBytes);
        this.#unreadBytes = Math.max(0, this.#unreadBytes - seenBytes);
        take(pages);
      }
      this.#unreadBytes = 0;
    } finally {
      reader.close();
    }
  }

  #send(pages: NativePageSet): void {
    const { name, file } = this.disk;
    if (this.offer.holds === 'medium' && pages.size() > 0) {
      throw new DwcpError('ERR_DWCP_LOCAL_DISK', `${file} differs between the two hosts`, {
        hint: `Mend the file there, or send the VM's own: --disk ${name}=PATH.`,
      });
    }
    this.#sentPages += pages.size();
    this.#batches.send(pages);
  }
}
