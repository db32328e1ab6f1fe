/**
 * The destination side of QEMU's migration stream. If the source sends pages separately from the
 * stream, they are collected in a staging buffer and fed to the waiting QEMU from there
 * (`protocols/vmm/feeding.ts` decides when). A stream that the source forwards unparsed goes to
 * QEMU as it arrives; from a dedicated connection, straight into its memory. In all cases each page is digested as QEMU receives it.
 */

import {
  createPageSet,
  createScratchRegion,
  giveConnection,
  giveQemu,
  type NativePageSet,
  type NativeQemuTarget,
  type NativeRegion,
  openQemuTarget,
  type QemuTargetEvent,
} from '../../../native.ts';
import { PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import type {
  ByteReceiveEvent,
  ByteReceiver,
  DedicatedConnection,
  PageReceiver,
} from '../../../ports/transport.ts';
import type { Feeder, FeederOptions } from '../../../ports/vmm/feeder.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import { Feeding, type PagesToFeed } from '../../../protocols/vmm/feeding.ts';
import { encodeReport, encodeReturn } from '../../../protocols/vmm/return-frames.ts';
import { isCostlyToStage, pagesTransferId, stagingBytes } from '../../../protocols/vmm/staging.ts';
import { DwcpError } from '../../../util/errors.ts';
import { reserveMemory } from '../../free-memory.ts';
import { POSTCOPY_WINDOW_BYTES, WINDOW_BYTES } from '../carrier.ts';
import type { LandedDigests } from '../digests/landed-digests.ts';
import { ramAddress } from '../digests/ram-digests.ts';
import { PAGE_BYTES } from '../memory.ts';

/**
 * How often buffered pages are written to the destination QEMU during the first pre-copy round.
 * That round may take minutes, so QEMU should not have to wait for its end.
 */
const LOOK_EVERY_MS = 250;
/**
 * How often to check whether the final pages have arrived. It is short, because the VM is paused
 * meanwhile.
 */
const LAST_PAGES_POLL_MS = 1;

export class QemuFeeder implements Feeder {
  readonly #options: FeederOptions;
  /** The first QEMU's process. Without it, no dedicated connection is taken. */
  readonly #pid: number | null;
  readonly #staging: NativeRegion;
  readonly #releaseMemory: () => void;
  readonly #target: NativeQemuTarget;
  readonly #pages: PageReceiver;
  readonly #control: ByteReceiver;
  /** A scratch set for collecting the pages that have newly arrived in the staging buffer. */
  readonly #news: NativePageSet;
  #feeding: Feeding | null = null;
  /**
   * Whether the source forwards its stream unparsed or sends pages separately. Null until the
   * header is read.
   */
  #form: 'whole' | 'pages' | null = null;
  /**
   * Bytes that QEMU sent back toward the source before `#form` was known. They wait here, because
   * `#form` decides how they are framed.
   */
  #unsaid: Uint8Array[] = [];
  #hasRamEnded = false;
  /**
   * True while switching to a replacement QEMU. A `lost` event in that time is about the old QEMU,
   * and is not reported again.
   */
  #awaitsFresh = false;
  #isQemuLost = false;
  #connection: DedicatedConnection | null = null;
  #rounds = 0;
  #fed: Uint8Array | null = null;
  #looks: NodeJS.Timeout | null = null;
  #isClosed = false;

  constructor(options: FeederOptions, pid: number | null = null) {
    this.#options = options;
    this.#pid = pid;
    const { link, transferId, epoch, digestKey, description, mayPostcopy } = options.incoming;
    const windowBytes = mayPostcopy ? POSTCOPY_WINDOW_BYTES : WINDOW_BYTES;
    const sizeBytes = stagingBytes(description.memoryBytes);
    this.#staging = createScratchRegion(sizeBytes);
    this.#news = createPageSet(sizeBytes / PAGE_BYTES);
    const listenPath = `${options.qemuPath}.c`;
    const { qemuPath } = options;
    const ramPages = description.memoryBytes / PAGE_BYTES;
    this.#target = openQemuTarget(
      { staging: this.#staging, listenPath, qemuPath, digestKey, ramPages },
      (event) => this.#happened(event),
    );
    this.#allowPlacing();
    const fail = (error: DwcpError): void => this.#tell({ type: 'failed', error });
    let pages: PageReceiver | null = null;
    try {
      pages = link.receivePages(
        { transferId: pagesTransferId(transferId), epoch, digestKey, region: this.#staging },
        (event) => fail(event.error),
      );
      this.#pages = pages;
      this.#control = link.receiveBytes(
        { transferId, epoch, connectPath: listenPath, windowBytes },
        (event) => this.#tell(event),
      );
    } catch (error) {
      // Opening a transfer throws if the link to the source has closed. Release what was already
      // opened.
      pages?.close();
      this.#target.close();
      this.#staging.close();
      throw error;
    }
    this.#releaseMemory = reserveMemory(options.mayStage ? sizeBytes : 0);
  }

  allowConnection(): ((connection: DedicatedConnection) => void) | null {
    const { memoryBytes } = this.#options.incoming.description;
    const pid = this.#pid;
    const address = pid === null ? null : ramAddress(pid, memoryBytes);
    if (pid === null || address === null) return null;
    return (connection) =>
      this.#whileLinked(() => {
        // The address is of no use in a replacement QEMU. The source then starts over.
        if (this.#isQemuLost) return connection.close();
        this.#connection = connection;
        giveConnection(this.#target, connection.fd(), { pid, address, memoryBytes });
      });
  }

  /**
   * Sends the destination QEMU's replies (its migration return path) to the source. If pages travel
   * separately from the stream, the bytes are framed, because progress reports share the channel.
   */
  say(bytes: Uint8Array): void {
    if (this.#form === null) this.#unsaid.push(bytes);
    else this.#options.incoming.onReturn(this.#form === 'whole' ? bytes : encodeReturn(bytes));
  }

  /**
   * Whether a replacement QEMU could still be given the whole migration stream. Only RAM pages are
   * buffered for replay, so this becomes false when the stream's RAM section ends and the device
   * state begins.
   */
  get isRepeatable(): boolean {
    return !this.#isClosed && this.#form !== 'whole' && !this.#hasRamEnded;
  }

  replace(qemuPath: string): void {
    giveQemu(this.#target, qemuPath);
    this.#awaitsFresh = true;
    this.#loseQemu();
  }

  fedDigests(): LandedDigests | null {
    this.#fed ??= this.#target.fed(this.#options.incoming.description.memoryBytes / PAGE_BYTES);
    const fed = this.#fed;
    if (fed === null) return null;
    return (first, count) =>
      fed.subarray(first * PAGE_DIGEST_BYTES, (first + count) * PAGE_DIGEST_BYTES);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#fed = null;
    this.#endLooks();
    this.#control.close();
    this.#pages.close();
    this.#target.close();
    this.#staging.close();
    this.#releaseMemory();
  }

  #tell(event: ByteReceiveEvent): void {
    if (!this.#isClosed) this.#options.onEvent(event);
  }

  #happened(event: QemuTargetEvent): void {
    this.#whileLinked(() => this.#take(event));
  }

  /**
   * Runs `work`, and reports a `DwcpError` from it as a failed transfer. Such an error is expected
   * once the link to the source has closed, because the received pages can then no longer be
   * queried.
   */
  #whileLinked(work: () => void): void {
    if (this.#isClosed) return;
    try {
      work();
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      this.#tell({ type: 'failed', error });
    }
  }

  #take(event: QemuTargetEvent): void {
    switch (event.type) {
      case 'passThrough':
      case 'dedicated':
        this.#releaseMemory();
        return this.#isOf('whole');
      case 'unplaced':
        throw unplaced(event.message);
      case 'pages':
        if (!this.#options.mayStage)
          throw badStream('the source staged its pages, although this host did not offer that');
        this.#feeding = new Feeding(() => createPageSet(this.#news.pageCount));
        this.#looks = setInterval(() => this.#whileLinked(() => this.#look()), LOOK_EVERY_MS);
        return this.#isOf('pages');
      case 'round':
        this.#endLooks();
        this.#rounds += 1;
        this.#roundEnded();
        return this.#report();
      case 'fed':
        return this.#report();
      case 'lost':
        this.#loseQemu();
        this.#feeding?.lost();
        this.#report();
        if (!this.#awaitsFresh) this.#options.onLost();
        return;
      case 'replaced':
        this.#awaitsFresh = false;
        this.#feeding?.replaced();
        // Start loading the replacement QEMU with the pages that have not changed recently. The
        // other pages follow when their pre-copy round ends.
        if (this.#rounds === 0) this.#look();
        else this.#roundEnded();
        return this.#report();
      case 'ramEnded':
        this.#hasRamEnded = true;
        this.#endLooks();
        return this.#feedLastPages();
      case 'failed':
        throw badStream(event.message);
    }
  }

  /**
   * Writes the final pages to QEMU once they have all arrived. Pages travel on other connections
   * than the device state, so the device state may get here first.
   */
  #feedLastPages(): void {
    const lastSequence = this.#target.counters()?.lastSequence ?? 0;
    if (this.#pages.hasLanded?.(lastSequence)) {
      return this.#feed((feeding) => feeding.ramEnded(), true);
    }
    setTimeout(() => this.#whileLinked(() => this.#feedLastPages()), LAST_PAGES_POLL_MS);
  }

  /**
   * Saves a large VM's pages the way through QEMU's socket, if its stream comes unparsed. In
   * post-copy QEMU must load each page itself, to know which it has.
   */
  #allowPlacing(): void {
    const { description, mayPostcopy, digestKey } = this.#options.incoming;
    const { memoryBytes } = description;
    const pid = this.#pid;
    if (pid === null || mayPostcopy || digestKey === null || !isCostlyToStage(memoryBytes)) return;
    const address = ramAddress(pid, memoryBytes);
    if (address !== null) this.#target.allowPlacing(pid, address, memoryBytes / PAGE_BYTES);
  }

  #loseQemu(): void {
    this.#isQemuLost = true;
    this.#connection?.close();
  }

  #isOf(form: 'whole' | 'pages'): void {
    this.#form = form;
    for (const bytes of this.#unsaid.splice(0)) this.say(bytes);
  }

  #look(): void {
    this.#feed((feeding) => feeding.looked(this.#isFeeding()), false);
  }

  #endLooks(): void {
    if (this.#looks !== null) clearInterval(this.#looks);
    this.#looks = null;
  }

  #roundEnded(): void {
    this.#feed((feeding) => feeding.roundEnded(this.#isFeeding()), false);
  }

  #isFeeding(): boolean {
    const counters = this.#target.counters();
    return counters !== null && counters.queuedPages + counters.queuedZeroPages > 0;
  }

  #feed(choose: (feeding: Feeding) => PagesToFeed | null, isLast: boolean): void {
    const feeding = this.#feeding;
    if (feeding === null) return;
    this.#hear(feeding);
    const chosen = choose(feeding);
    if (chosen !== null) this.#target.feed(chosen.pages, chosen.zeros, isLast);
  }

  #hear(feeding: Feeding): void {
    this.#pages.takeLanded(this.#news);
    feeding.landed(this.#news);
    this.#news.clear();
  }

  #report(): void {
    const feeding = this.#feeding;
    const counters = this.#target.counters();
    if (feeding === null || counters === null) return;
    this.#hear(feeding);
    const { fedPages, busyUs, queuedPages, queuedZeroPages } = counters;
    this.#options.incoming.onReturn(
      encodeReport({
        round: this.#rounds,
        unfedPages: feeding.unfedPages() + queuedPages + queuedZeroPages,
        loadBytesPerSec: busyUs > 0 ? (fedPages * PAGE_BYTES * 1e6) / busyUs : 0,
      }),
    );
  }
}

function unplaced(why: string): DwcpError {
  const what = `cannot write the pages of the migration stream into the destination QEMU: ${why}`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: "Check the destination's free memory, and its kernel log for an out-of-memory kill.",
  });
}

function badStream(what: string): DwcpError {
  return protocolViolation(`invalid migration stream from the source: ${what}`);
}
