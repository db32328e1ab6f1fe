/**
 * The destination side of QEMU's migration stream. Pages that the source sends separately are
 * written straight into the waiting QEMU's memory. A stream that the source forwards unparsed goes
 * to QEMU as it arrives. In both cases each page is digested on its way.
 */

import {
  digestTableOf,
  type NativeQemuFeeder,
  type NativeRegion,
  openQemuTarget,
  type QemuTargetEvent,
  removeIntactPages,
  replaceTargetQemu,
} from '../../../native.ts';
import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { DigestTable } from '../../../ports/memory.ts';
import type { ByteReceiveEvent, ByteReceiver, PageReceiver } from '../../../ports/transport.ts';
import type { MigrationStreamFeeder, QemuFeederOptions } from '../../../ports/vmm/feeder.ts';
import { damagedRamError, protocolViolation } from '../../../protocols/migration/errors.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { nativePageOperations } from '../../pages/operations.ts';
import { RamReadBack } from '../../pages/read-back.ts';
import { numaNodesOf } from '../../process/numa.ts';
import { POSTCOPY_UNACKED_WINDOW_BYTES, UNACKED_WINDOW_BYTES } from '../carrier.ts';
import { canAccessProcessMemory } from '../digests/ram-digests.ts';

/**
 * How often to check whether the final pages have arrived. It is short, because the VM is paused
 * meanwhile.
 */
const LAST_PAGES_POLL_MS = 1;
/**
 * QEMU may pause the VM at any moment, so the RAM is read again while pages arrive. With the new
 * pages that makes 400 MiB a second, which takes a small share of a core.
 */
const READ_PAGES_PER_TURN = 2048;
/** So little RAM is read in full during the pause, which takes under 20 ms. */
const READ_IN_PAUSE_BYTES_MAX = 128 * 2 ** 20;

interface SeparatePageTransfer {
  readonly receiver: PageReceiver;
  readonly region: NativeRegion;
  /** Where the guest's memory begins in the region. Null if that is not clear. */
  readonly firstRamPage: number | null;
  /** Null if verification is off. */
  readonly readBack: RamReadBack | null;
}

export class QemuFeeder implements MigrationStreamFeeder {
  readonly acceptsSeparatePages: boolean;
  readonly #options: QemuFeederOptions;
  /** The current QEMU's process. */
  readonly #pid: () => number;
  readonly #qemuTarget: NativeQemuFeeder;
  readonly #controlStream: ByteReceiver;
  #separatePages: SeparatePageTransfer | null = null;
  #isStreamUnparsed = false;
  #hasRamEnded = false;
  #fedDigestTable: DigestTable | null = null;
  #isClosed = false;

  constructor(options: QemuFeederOptions, pid: () => number) {
    this.#options = options;
    this.#pid = pid;
    const { qemuSocketPath } = options;
    const { link, transferId, epoch, digestKey, description, mayPostcopy } = options.incoming;
    // In post-copy QEMU must load each page itself, to know which it has.
    this.acceptsSeparatePages = !mayPostcopy && canAccessProcessMemory(pid());
    const listenPath = `${qemuSocketPath}.c`;
    const ramPages = description.memoryBytes / PAGE_BYTES;
    this.#qemuTarget = openQemuTarget(
      {
        listenPath,
        qemuSocketPath,
        pid: this.acceptsSeparatePages ? pid() : null,
        ramPages,
        memoryBlocks: description.launch.memoryBlocks,
        digestKey,
      },
      (event) => this.#runOrFailTransfer(() => this.#onTargetEvent(event)),
    );
    const windowBytes = mayPostcopy ? POSTCOPY_UNACKED_WINDOW_BYTES : UNACKED_WINDOW_BYTES;
    try {
      this.#controlStream = link.receiveBytes(
        { transferId, epoch, connectPath: listenPath, windowBytes },
        (event) => this.#emit(event),
      );
    } catch (error) {
      // The link to the source has closed.
      this.#qemuTarget.close();
      throw error;
    }
  }

  sendToSource(bytes: Uint8Array): void {
    this.#options.incoming.onReturnPathBytes(bytes);
  }

  get canFeedReplacement(): boolean {
    return !this.#isClosed && !this.#isStreamUnparsed && !this.#hasRamEnded;
  }

  get hasBegun(): boolean {
    return this.#controlStream.counters().wireBytes > 0;
  }

  replace(qemuSocketPath: string): void {
    if (
      replaceTargetQemu(
        this.#qemuTarget,
        qemuSocketPath,
        this.acceptsSeparatePages ? this.#pid() : null,
      )
    )
      return;
    throw new DwcpError('ERR_DWCP_GUEST_FAILED', 'the destination QEMU died as its stream began', {
      hint: 'Start the migration again.',
    });
  }

  fedPageDigests(): DigestTable | null {
    const table = this.#fedDigestTable === null ? this.#qemuTarget.fed() : null;
    if (table !== null) this.#fedDigestTable = digestTableOf(table);
    return this.#fedDigestTable;
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#fedDigestTable = null;
    this.#controlStream.close();
    this.#separatePages?.readBack?.stop();
    this.#separatePages?.receiver.close();
    this.#separatePages?.region.close();
    this.#qemuTarget.close();
  }

  #emit(event: ByteReceiveEvent): void {
    if (!this.#isClosed) this.#options.onEvent(event);
  }

  /**
   * Runs `work`, and reports a `DwcpError` from it as a failed transfer. Such an error is expected
   * once the link to the source has closed, because the received pages can then no longer be
   * queried.
   */
  #runOrFailTransfer(work: () => void): void {
    if (this.#isClosed) return;
    try {
      work();
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      this.#emit({ type: 'failed', error });
    }
  }

  #onTargetEvent(event: QemuTargetEvent): void {
    switch (event.type) {
      case 'passThrough':
        this.#isStreamUnparsed = true;
        return;
      case 'pages':
        return this.#openPageReceiver();
      case 'ramEnded':
        this.#hasRamEnded = true;
        return this.#awaitLastPages();
      case 'lost':
        return this.#options.onLost();
      case 'unplaced':
        throw pageWriteError(event.message);
      case 'failed':
        throw protocolViolation(`invalid migration stream from the source: ${event.message}`);
    }
  }

  #openPageReceiver(): void {
    const { link, transferId, epoch, digestKey, description } = this.#options.incoming;
    const ram = this.#qemuTarget.ram();
    if (ram === null) return;
    const { region, ranges } = ram;
    const transfer = { transferId: pagesTransferId(transferId), epoch, digestKey };
    const receiver = link.receivePages(
      { ...transfer, region, numaNodes: numaNodesOf(this.#pid()) },
      ({ error }) => {
        const isRamWriteError = error.code === 'ERR_DWCP_STORAGE';
        this.#emit({
          type: 'failed',
          error: isRamWriteError ? pageWriteError(error.message.replace(/^.*: /, '')) : error,
        });
      },
    );
    link.pageSharing?.lend(transfer.transferId, { pid: this.#pid(), ranges });
    const blockBytes = ranges.map(({ sizeBytes }) => sizeBytes);
    const firstRamPage = firstRamPageOf(description, blockBytes);
    this.#separatePages = { receiver, region, firstRamPage, readBack: null };
    if (this.#options.incoming.verify === 'off') return;
    const table = receiver.digestTable();
    const readBack = new RamReadBack({
      host: nativePageOperations,
      receiver,
      pageCount: region.sizeBytes / PAGE_BYTES,
      pagesPerTurn: READ_PAGES_PER_TURN,
      removeIntactPages: (pages, done) =>
        completeFromPromise(
          () => removeIntactPages(this.#qemuTarget, table, pages, digestKey),
          done,
        ),
    });
    this.#separatePages = { ...this.#separatePages, readBack };
  }

  /** Pages travel on other connections than the device state, which may get here first. */
  #awaitLastPages(): void {
    // The transfer of pages could not be opened, which was reported.
    if (this.#separatePages === null) return;
    const pages = this.#separatePages;
    const { receiver, region, readBack } = pages;
    if (!receiver.isWritten?.(this.#qemuTarget.lastSequence())) {
      setTimeout(() => this.#runOrFailTransfer(() => this.#awaitLastPages()), LAST_PAGES_POLL_MS);
      return;
    }
    if (readBack === null) return this.#releaseDeviceState(pages);
    // The device state waits, because loading it writes to the RAM.
    const { verify, description } = this.#options.incoming;
    const readsAll = verify === 'strict' || region.sizeBytes <= READ_IN_PAUSE_BYTES_MAX;
    readBack.finish(readsAll ? 'all' : 'rest', (read) =>
      this.#runOrFailTransfer(() => {
        if (!read.ok) throw read.error;
        const { changed } = read.value;
        if (changed.size() > 0) throw damagedRamError(description.name, changed.firstPages(4));
        this.#releaseDeviceState(pages);
      }),
    );
  }

  #releaseDeviceState({ receiver, firstRamPage }: SeparatePageTransfer): void {
    this.#qemuTarget.finish();
    if (firstRamPage === null) return;
    // A page that arrives from now on no longer reaches QEMU.
    const table = receiver.digestTable({ isFinal: true });
    this.#fedDigestTable = (firstPage, pageCount) => table(firstRamPage + firstPage, pageCount);
  }
}

/** The source puts the blocks that it named first. Otherwise the RAM is the one block of its size. */
function firstRamPageOf(
  { memoryBytes: ramBytes, launch }: GuestDescription,
  blockBytes: readonly number[],
): number | null {
  const bytesBeforeBlock = (end: number) =>
    blockBytes.slice(0, end).reduce((sum, bytes) => sum + bytes, 0);
  if (bytesBeforeBlock(launch.memoryBlocks.length) === ramBytes) return 0;
  const at = blockBytes.indexOf(ramBytes);
  return at < 0 || at !== blockBytes.lastIndexOf(ramBytes)
    ? null
    : bytesBeforeBlock(at) / PAGE_BYTES;
}

function pageWriteError(why: string): DwcpError {
  const what = `cannot write the pages of the migration stream into the destination QEMU: ${why}`;
  return new DwcpError('ERR_DWCP_GUEST_FAILED', what, {
    hint: "Check the destination's free memory, and its kernel log for an out-of-memory kill.",
  });
}
