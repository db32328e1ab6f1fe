/**
 * Splits QEMU's migration stream. Its pages go into a shadow copy of the RAM and are sent from
 * there by dwcp's data plane; everything else is sent in order on a byte stream. A page that QEMU
 * emits again before it was sent is sent only once.
 */
import {
  createPageSet,
  createScratchRegion,
  type NativePageSet,
  type NativeQemuSource,
  type NativeRegion,
  openQemuSource,
  type QemuSourceEvent,
} from '../../../native.ts';
import type { DigestKey } from '../../../ports/memory.ts';
import type { ByteSender, PageSender, SendEvent } from '../../../ports/transport.ts';
import type { Carried, Carrier, CarrierOptions } from '../../../ports/vmm/carrier.ts';
import { Load } from '../../../protocols/vmm/load.ts';
import { ReturnFrames } from '../../../protocols/vmm/return-frames.ts';
import { pagesTransferId, stagingBytes } from '../../../protocols/vmm/staging.ts';
import { DwcpError } from '../../../util/errors.ts';
import { reserveMemory } from '../../free-memory.ts';
import { WINDOW_BYTES } from '../carrier.ts';
import { PAGE_BYTES } from '../memory.ts';

export interface PageQueue {
  /** The limit on pages that were read from QEMU but not yet sent. */
  readonly backlogBytes: number;
  /** The limit on unacknowledged batches of pages. Each holds at most one backlog. */
  readonly batchesMax: number;
}

/**
 * Keeps a link with a long round trip busy. It is drained after each pre-copy round, so that no old
 * pages add to the downtime.
 */
const LONG_QUEUE: PageQueue = { backlogBytes: 8 * 2 ** 20, batchesMax: 16 };
/**
 * For a QEMU that pauses the VM by itself, as under libvirt. It takes queued pages for sent, so all
 * of them may add to the downtime.
 */
export const SHORT_QUEUE: PageQueue = { backlogBytes: 2 ** 20, batchesMax: 4 };
/**
 * The smallest batch worth sending while the link is busy, because pages compress better together.
 * The link counts as busy with this many pages in flight.
 */
const BATCH_PAGES_MIN = 256;
/**
 * How often to check whether the final pages have been sent. It is short, because the VM is paused
 * meanwhile.
 */
const LAST_PAGES_POLL_MS = 1;
/**
 * How long to wait for the destination to report how many pages its QEMU has yet to load. After
 * that, the previous estimate is used.
 */
const SILENT_MS = 2_000;

export class PageCarrier implements Carrier {
  readonly #shadow: NativeRegion;
  readonly #releaseMemory: () => void;
  readonly #dirty: NativePageSet;
  readonly #pages: PageSender;
  readonly #control: ByteSender;
  readonly #source: NativeQemuSource;
  readonly #onWritten: () => void;
  readonly #onFailure: (error: DwcpError) => void;
  readonly #load = new Load();
  readonly #returned = new ReturnFrames();
  #isWhole = false;
  /** The page count of each batch in flight, oldest first. */
  readonly #batches: number[] = [];
  readonly #batchesMax: number;
  /** False for an older destination, which cannot wait for a chunk by its sequence number. */
  readonly #peerAwaitsPages: boolean;
  #lastPagesPoll: NodeJS.Timeout | undefined;
  #ramEnded = false;
  #stillZeroPages = 0;
  #onLoadKnown: (() => void) | null = null;
  #onCarried: (() => void) | null = null;
  #isClosed = false;

  constructor(
    options: CarrierOptions,
    memoryBytes: number,
    digestKey: DigestKey,
    queue: PageQueue = LONG_QUEUE,
  ) {
    const { link, transferId, epoch, profile, listenPath } = options;
    this.#batchesMax = queue.batchesMax;
    this.#peerAwaitsPages = digestKey !== null;
    this.#onWritten = options.onWritten;
    this.#onFailure = options.onFailure;
    const sizeBytes = stagingBytes(memoryBytes);
    this.#shadow = createScratchRegion(sizeBytes);
    this.#dirty = createPageSet(sizeBytes / PAGE_BYTES);
    this.#pages = link.sendPages(
      { transferId: pagesTransferId(transferId), epoch, digestKey, profile, region: this.#shadow },
      (event) => this.#sent(event),
    );
    const controlPath = `${listenPath}.c`;
    let control: ByteSender | null = null;
    try {
      control = link.sendBytes(
        { transferId, epoch, listenPath: controlPath, windowBytes: WINDOW_BYTES },
        (event) => {
          if (event.type === 'failed') this.#failed(event.error);
        },
      );
      this.#control = control;
      this.#source = openQemuSource(
        { shadow: this.#shadow, listenPath, controlPath, backlogBytes: queue.backlogBytes },
        (event) => this.#happened(event),
      );
    } catch (error) {
      control?.close();
      this.#pages.close();
      this.#shadow.close();
      throw error;
    }
    this.#releaseMemory = reserveMemory(sizeBytes);
  }

  counters(): Carried {
    const { pendingPages, ackedBytes, wireBytes, zeroPages, ...pages } = this.#pages.counters();
    const control = this.#control.counters();
    const taken = this.#source.counters();
    this.#stillZeroPages = taken?.stillZeroPages ?? this.#stillZeroPages;
    return {
      pages: this.#isWhole ? null : { ...pages, zeroPages: zeroPages + this.#stillZeroPages },
      wireBytes: wireBytes + control.wireBytes,
      ackedBytes: ackedBytes + control.ackedBytes,
      waitingBytes: (pendingPages + (taken?.dirtyPages ?? 0)) * PAGE_BYTES,
    };
  }

  writeReturn(bytes: Uint8Array): void {
    if (this.#isClosed) return;
    if (this.#isWhole) return this.#control.writeReturn(bytes);
    try {
      for (const frame of this.#returned.push(bytes)) {
        if (frame.type === 'bytes') this.#control.writeReturn(frame.bytes);
        else this.#load.reported(frame.report);
      }
      if (this.#load.isKnown()) this.#told();
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      this.#failed(error);
    }
  }

  roundEnded(sentPages: number): void {
    if (this.#isWhole) return;
    this.#load.roundEnded(sentPages);
    this.#source.endRound();
  }

  setReading(reading: boolean): void {
    this.#source.setReading(reading);
  }

  whenCarried(done: () => void): void {
    if (this.#isWhole) {
      setImmediate(done);
      return;
    }
    this.#onCarried = done;
    setImmediate(() => this.#pump());
  }

  loadMs(): number {
    return this.#isWhole ? 0 : this.#load.loadMs();
  }

  whenLoadIsKnown(done: () => void): void {
    if (this.#isWhole || this.#load.isKnown()) {
      setImmediate(done);
      return;
    }
    const timer = setTimeout(() => this.#told(), SILENT_MS);
    this.#onLoadKnown = () => {
      clearTimeout(timer);
      done();
    };
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#told();
    this.#source.close();
    this.#control.close();
    this.#pages.close();
    this.#shadow.close();
    this.#releaseMemory();
  }

  #happened(event: QemuSourceEvent): void {
    if (this.#isClosed) return;
    if (event.type === 'passThrough') this.#isWhole = true;
    if (event.type === 'failed') {
      const message = `cannot parse QEMU's migration stream: ${event.message}`;
      const hint =
        'This QEMU may have a migration feature enabled that dwcp does not support. Check its migration capabilities, and report its version.';
      return this.#failed(new DwcpError('ERR_DWCP_PROTOCOL', message, { hint }));
    }
    if (event.type === 'written') return this.#onWritten();
    if (event.type === 'ramEnded') this.#ramEnded = true;
    this.#pump();
  }

  #sent(event: SendEvent): void {
    if (this.#isClosed) return;
    if (event.type === 'failed') return this.#failed(event.error);
    this.#batches.shift();
    this.#pump();
  }

  #pump(): void {
    if (this.#isClosed) return;
    let waiting = this.#source.counters()?.dirtyPages ?? 0;
    const underWay = this.#batches.reduce((sum, pages) => sum + pages, 0);
    // Send even a small batch if little is in flight. Holding it back for an acknowledgement would
    // add a round trip at the end of each pre-copy round.
    const isWorth = waiting >= BATCH_PAGES_MIN || underWay < BATCH_PAGES_MIN;
    const hasRoom = this.#batches.length < this.#batchesMax;
    if (waiting > 0 && (isWorth || this.#ramEnded) && hasRoom) {
      this.#dirty.clear();
      this.#batches.push(this.#source.takeDirty(this.#dirty));
      this.#pages.send(this.#dirty);
      waiting = 0;
    }
    if (waiting === 0 && this.#ramEnded) this.#releaseDevices();
    if (waiting > 0 || this.#batches.length > 0) return;
    const carried = this.#onCarried;
    this.#onCarried = null;
    carried?.();
  }

  /**
   * Sends the device state as soon as the last chunk of pages has its sequence number; the
   * destination then waits for that chunk. This saves a round trip of downtime. For an older
   * destination, waits for the last acknowledgement instead.
   */
  #releaseDevices(): void {
    clearTimeout(this.#lastPagesPoll);
    const isInFlight = this.#batches.length > 0;
    if (isInFlight && !this.#peerAwaitsPages) return;
    const lastSequence = isInFlight ? (this.#pages.lastSequence?.() ?? null) : 0;
    if (lastSequence === null) {
      this.#lastPagesPoll = setTimeout(() => this.#pump(), LAST_PAGES_POLL_MS);
      return;
    }
    this.#ramEnded = false;
    this.#source.release(lastSequence);
  }

  #told(): void {
    const done = this.#onLoadKnown;
    this.#onLoadKnown = null;
    done?.();
  }

  #failed(error: DwcpError): void {
    if (!this.#isClosed) this.#onFailure(error);
  }
}
