/**
 * Splits QEMU's migration stream. The data plane sends the pages of its large RAM blocks as QEMU
 * writes them, and everything else goes in order on a byte stream. Native threads do both, so this
 * class only opens and closes them.
 */
import { lchownSync } from 'node:fs';
import {
  type NativeQemuSource,
  type NativeRegion,
  openProcessRam,
  openQemuSource,
  type QemuSourceEvent,
  watchWrites,
} from '../../../native.ts';
import type { GuestWrites } from '../../../ports/hypervisor.ts';
import type { DigestKey, RegionWriteWatch, WriteSample } from '../../../ports/memory.ts';
import type { ByteSender, PageSender } from '../../../ports/transport.ts';
import type {
  CarrierCounters,
  CarrierOptions,
  MigrationStreamCarrier,
} from '../../../ports/vmm/carrier.ts';
import { missedWritesError } from '../../../protocols/migration/errors.ts';
import { pagesTransferId } from '../../../protocols/vmm/transfer-ids.ts';
import { type Completion, DwcpError, failed } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { attempt } from '../../../util/steps.ts';
import { UNACKED_WINDOW_BYTES } from '../carrier.ts';
import { anonymousRamAddress } from '../digests/ram-digests.ts';
import { effectiveIdsOf } from '../host/account.ts';

/** Firmware and ACPI tables are smaller. They stay in the stream, where QEMU may resize them. */
const SPLIT_RAM_BLOCK_BYTES_MIN = 16 * 2 ** 20;

interface SourceQemu {
  readonly pid: number;
  readonly memoryBytes: number;
  /** Where its RAM begins. By default, the anonymous mapping of that size is looked for. */
  readonly ramAddress?: bigint | undefined;
}

export class PageCarrier implements MigrationStreamCarrier {
  readonly writes: GuestWrites = this;
  readonly #options: CarrierOptions;
  readonly #qemu: SourceQemu;
  readonly #digestKey: DigestKey;
  readonly #controlStream: ByteSender;
  readonly #streamSplitter: NativeQemuSource;
  /** Null until QEMU has listed its RAM blocks, and if its stream cannot be parsed. */
  #pageSender: PageSender | null = null;
  /** Null until the first sample. */
  #watched: { readonly ram: NativeRegion; readonly watch: RegionWriteWatch } | null = null;
  #onDrained: (() => void) | null = null;
  #isClosed = false;

  constructor(options: CarrierOptions, qemu: SourceQemu, digestKey: DigestKey) {
    const { link, transferId, epoch, listenPath, ramBlocks = [], channelCount = 0 } = options;
    this.#options = options;
    this.#qemu = qemu;
    this.#digestKey = digestKey;
    const nonPageStreamPath = `${listenPath}.c`;
    this.#controlStream = link.sendBytes(
      { transferId, epoch, listenPath: nonPageStreamPath, windowBytes: UNACKED_WINDOW_BYTES },
      (event) => {
        if (event.type === 'failed') this.#reportFailure(event.error);
      },
    );
    const blockBytesMin = Math.min(SPLIT_RAM_BLOCK_BYTES_MIN, qemu.memoryBytes);
    try {
      this.#streamSplitter = openQemuSource(
        {
          listenPath,
          nonPageStreamPath,
          splitBlocks: { blockBytesMin, leadingRamBlocks: ramBlocks },
          rescan: options.rescan,
          multifd: channelCount > 0 ? { channelCount, pid: qemu.pid } : undefined,
        },
        (event) => this.#onSourceEvent(event),
      );
    } catch (error) {
      this.#controlStream.close();
      throw error;
    }
    if (channelCount > 0) this.#giveSocketToQemu();
  }

  get isParsed(): boolean {
    return this.#pageSender !== null;
  }

  counters(): CarrierCounters {
    const control = this.#controlStream.counters();
    if (this.#pageSender === null) return { ...control, pages: null, waitingBytes: 0 };
    const { pendingPages, ...pages } = this.#pageSender.counters();
    return {
      pages,
      wireBytes: control.wireBytes + pages.wireBytes,
      ackedBytes: control.ackedBytes + pages.ackedBytes,
      waitingBytes: pendingPages * PAGE_BYTES + this.#streamSplitter.channelBytes(),
    };
  }

  writeReturn(bytes: Uint8Array): void {
    if (!this.#isClosed) this.#controlStream.writeReturn(bytes);
  }

  drain(done: () => void): void {
    this.#onDrained = done;
    this.#streamSplitter.drain();
  }

  readToEnd(): void {
    this.#streamSplitter.readToEnd();
  }

  sample(done: Completion<WriteSample>): void {
    if (this.#watched !== null) return this.#watched.watch.sample(done);
    completeFromPromise(
      () => this.#watchPrivateRam(),
      (watch) => (watch.ok ? watch.value.sample(done) : done(failed(watch.error))),
    );
  }

  deferHotPages(): void {
    if (this.#watched !== null && !this.#isClosed)
      this.#streamSplitter.deferHotPages(this.#watched.ram);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    // First, because the pages that it sends lie in the splitter's buffers.
    this.#pageSender?.close();
    this.#streamSplitter.close();
    this.#controlStream.close();
    this.#watched?.watch.close();
    this.#watched?.ram.close();
  }

  #giveSocketToQemu(): void {
    try {
      lchownSync(this.#options.listenPath, effectiveIdsOf(this.#qemu.pid)?.uid ?? 0, -1);
    } catch (error) {
      this.close();
      throw error;
    }
  }

  #onSourceEvent(event: QemuSourceEvent): void {
    if (this.#isClosed) return;
    switch (event.type) {
      case 'pages': {
        const opened = attempt(() => this.#openPageSender());
        return opened.ok ? undefined : this.#reportFailure(opened.error);
      }
      case 'passThrough':
        return;
      case 'rescanFailed':
        return this.#reportFailure(missedWritesError(event.message));
      case 'drained': {
        const done = this.#onDrained;
        this.#onDrained = null;
        return done?.();
      }
      case 'written':
        return this.#options.onWritten();
      case 'failed':
        return this.#reportFailure(unparsableStreamError(event.message));
    }
  }

  #openPageSender(): void {
    const { link, transferId, epoch, profile } = this.#options;
    const region = this.#streamSplitter.pages();
    if (region === null) return;
    const transfer = { transferId: pagesTransferId(transferId), epoch };
    try {
      this.#pageSender = link.sendPages(
        { ...transfer, digestKey: this.#digestKey, profile, region },
        (event) => {
          if (event.type === 'failed') this.#reportFailure(event.error);
        },
      );
    } finally {
      region.close();
    }
    const openRam = (done: Completion<NativeRegion | null>): void =>
      completeFromPromise(() => this.#openPrivateRam(), done);
    link.storage?.follow(transfer, openRam);
    link.cache?.(openRam);
  }

  /**
   * The cache must read the RAM during the migration, because afterwards this QEMU is killed. RAM in
   * a file is left out: reading would fill the holes by which verification knows a balloon's pages.
   */
  async #openPrivateRam(): Promise<NativeRegion | null> {
    const { pid, memoryBytes, ramAddress } = this.#qemu;
    const address = ramAddress ?? (await anonymousRamAddress(pid, memoryBytes));
    return address === null ? null : openProcessRam(pid, [{ address, sizeBytes: memoryBytes }]);
  }

  async #watchPrivateRam(): Promise<RegionWriteWatch> {
    const ram = await this.#openPrivateRam();
    if (ram === null || this.#isClosed) {
      ram?.close();
      throw new DwcpError('ERR_DWCP_UNSUPPORTED', "the VM's RAM is not one anonymous mapping");
    }
    this.#watched = { ram, watch: watchWrites(ram) };
    return this.#watched.watch;
  }

  #reportFailure(error: DwcpError): void {
    if (!this.#isClosed) this.#options.onFailure(error);
  }
}

function unparsableStreamError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', `cannot parse QEMU's migration stream: ${why}`, {
    hint: 'This QEMU may have a migration feature enabled that dwcp does not support. Check its migration capabilities, and report its version.',
  });
}
