/** Implements `BulkLink`: one link of the native engine, and its transfers. */
import {
  digestKeyBytes,
  digestTableOf,
  type EngineEvent,
  type NativeContentCache,
  type NativeEngine,
} from '../native.ts';
import type { PageSet, Region } from '../ports/memory.ts';
import type { RdmaPolicy } from '../ports/rdma.ts';
import type {
  BandwidthProbe,
  BulkKeys,
  BulkLink,
  BulkLinkCounters,
  BulkLinkLanes,
  BulkLinkOptions,
  BulkLinkTuning,
  BulkPathStats,
  BulkSettingsChangeProgress,
  ByteCounters,
  ByteReceiveEvent,
  ByteReceiveOptions,
  ByteReceiver,
  ByteSendEvent,
  ByteSender,
  ByteSendOptions,
  CodecPolicy,
  EncoderCapacity,
  LocalEndpoint,
  PageReceiveCounters,
  PageReceiveOptions,
  PageReceiver,
  PageSendCounters,
  PageSender,
  PageSendOptions,
  PageSharing,
  PipeListener,
  PipeOptions,
  PipeReader,
  PipeWriter,
  ReceiveEvent,
  SendEvent,
  SharedStorage,
  TransferIdentity,
} from '../ports/transport.ts';
import { assert, assertSafeInteger } from '../util/assert.ts';
import { type Completion, DwcpError } from '../util/errors.ts';
import { measureEncoderCapacity } from './encoder-capacity.ts';
import { openBandwidthProbe, setCodecPolicy } from './native-encoding.ts';
import { engineEventError, transferClosedError } from './native-errors.ts';
import { NativePipeReader, NativePipeWriter, type PipeTransfer } from './native-pipes.ts';
import {
  NO_BYTE_COUNTERS,
  NO_LINK_COUNTERS,
  NO_PATH_STATS,
  NO_SEND_COUNTERS,
  NO_TUNING_PROGRESS,
} from './zero-counters.ts';

const CHUNK_BYTES_MIN = 4096;
const CHUNK_BYTES_MAX = 16 * 1024 * 1024;

const SECRET_BYTES = 32;
const NO_SECRET = new Uint8Array(SECRET_BYTES);

/**
 * How many of a link's connections are sampled for latency and loss. They share one network path,
 * so more would add no information.
 */
const SAMPLED_STREAMS_MAX = 8;

export type Listener<E> = (event: E) => void;

export function checkChunkBytes(chunkBytes: number): void {
  const isInRange = chunkBytes >= CHUNK_BYTES_MIN && chunkBytes <= CHUNK_BYTES_MAX;
  assert(
    isInRange && chunkBytes % 4096 === 0,
    `chunkBytes must be whole pages, 4 KiB to 16 MiB, got ${chunkBytes}`,
  );
}

export class NativeBulkLink implements BulkLink {
  readonly id: number;
  readonly peer: string;
  storage?: SharedStorage;
  pageSharing?: PageSharing;
  readonly #engine: NativeEngine;
  readonly #onSend: BulkLinkOptions['onSend'];
  readonly #transferListeners: Map<number, Listener<EngineEvent>>;
  readonly #cache: NativeContentCache | null;
  readonly #encoderThreadsMax: number;
  #lastCounters: BulkLinkCounters = NO_LINK_COUNTERS;
  #codecPolicy: CodecPolicy = { kind: 'raw' };

  constructor(
    engine: NativeEngine,
    transferListeners: Map<number, Listener<EngineEvent>>,
    cache: NativeContentCache | null,
    id: number,
    { peer, onSend }: BulkLinkOptions,
    encoderThreadsMax: number,
  ) {
    this.#encoderThreadsMax = encoderThreadsMax;
    this.#onSend = onSend;
    this.#engine = engine;
    this.#transferListeners = transferListeners;
    this.#cache = cache;
    this.id = id;
    this.peer = peer;
  }

  setRdma(policy: RdmaPolicy, why: string, isZeroCopy = false): void {
    this.#engine.setRdma(this.id, policy, why, isZeroCopy);
  }

  setMaxBandwidth(bytesPerSec: number): void {
    assertSafeInteger(bytesPerSec, 'bytesPerSec');
    this.#engine.setMaxBandwidth(this.id, bytesPerSec);
  }

  expedite(transferIds: readonly number[], bytes: number): void {
    for (const transferId of transferIds) this.#engine.expedite(this.id, transferId, bytes);
  }

  setCodecPolicy(policy: CodecPolicy): void {
    setCodecPolicy(this.#engine, this.id, policy);
    this.#codecPolicy = policy;
  }

  encoderCapacity(): EncoderCapacity {
    return measureEncoderCapacity(this.#encoderThreadsMax);
  }

  codecPolicy(): CodecPolicy {
    return this.#codecPolicy;
  }

  probe(bytes: number): BandwidthProbe | null {
    return openBandwidthProbe(this.#engine, this.id, bytes);
  }

  shareDisk({ transferId, epoch }: TransferIdentity, contents: object): void {
    this.#engine.shareDisk(this.id, transferId, epoch, contents);
  }

  shareContent(): void {
    if (this.#cache !== null) this.#engine.shareContent(this.id, this.#cache);
  }

  setKeys(keys: BulkKeys | null): boolean {
    if (keys === null) return this.#engine.setKeys(this.id, 0, NO_SECRET, NO_SECRET, 0);
    const { keyBits, sendSecret, receiveSecret, bytesPerKey = 0 } = keys;
    assert(
      sendSecret.length === SECRET_BYTES && receiveSecret.length === SECRET_BYTES,
      `the secrets of a link have ${SECRET_BYTES} bytes each`,
    );
    return this.#engine.setKeys(this.id, keyBits / 8, sendSecret, receiveSecret, bytesPerKey);
  }

  tune(tuning: BulkLinkTuning): string | null {
    const { congestionControl, chunkBytes, unreadTimeoutMs } = tuning;
    checkChunkBytes(chunkBytes);
    return this.#engine.tuneLink(this.id, congestionControl, chunkBytes, unreadTimeoutMs);
  }

  tuning(): BulkSettingsChangeProgress {
    return this.#engine.linkTuning(this.id) ?? NO_TUNING_PROGRESS;
  }

  pathFacts(): BulkPathStats {
    return this.#engine.pathFacts(this.id, SAMPLED_STREAMS_MAX) ?? NO_PATH_STATS;
  }

  counters(): BulkLinkCounters {
    this.#lastCounters = this.#engine.linkCounters(this.id) ?? {
      ...this.#lastCounters,
      streams: 0,
    };
    return this.#lastCounters;
  }

  lanes(): BulkLinkLanes {
    return this.#engine.linkLanes(this.id) ?? { idlePulls: 0, lanes: [] };
  }

  sendPages(options: PageSendOptions, listener: Listener<SendEvent>): PageSender {
    this.#onSend?.();
    const { transferId, epoch, region, profile = 'v3', isZeroCopy = false } = options;
    const key = digestKeyBytes(options.digestKey);
    const handle = this.#requireHandle(
      this.#engine.sendPages(
        this.id,
        transferId,
        epoch,
        region,
        profile,
        isZeroCopy,
        key,
        options.hashedPagesMax,
      ),
    );
    let lastCounters = NO_SEND_COUNTERS;
    const counters = (): PageSendCounters => {
      const currentCounters = this.#engine.sendCounters(handle);
      if (currentCounters !== null) {
        const { localBytes: _local, compressedBytes: _compressed, ...pages } = currentCounters;
        lastCounters = pages;
      }
      return lastCounters;
    };
    const fail = (error: DwcpError): void => listener({ type: 'failed', error });
    this.#transferListeners.set(handle, (event) => {
      if (event.type === 'batchAcked') listener({ type: 'batchAcked', counters: counters() });
      else if (event.type === 'sendFailed') fail(this.#transferError(event));
    });
    return {
      send: (pages: PageSet) => {
        const answer = this.#engine.sendBatch(handle, pages);
        if (answer === 0) return;
        assert(answer !== 'EINVAL', 'the page set belongs to a region of another size');
        const error =
          answer === 'ENOSPC'
            ? new DwcpError(
                'ERR_DWCP_LIMIT',
                `the VM's memory cannot be sent to ${this.peer}: the send queue of this migration is full`,
                { hint: 'Start the migration again.' },
              )
            : transferClosedError();
        setImmediate(() => fail(error));
      },
      forgetSent: (firstPage, pageCount) => this.#engine.forgetSent(handle, firstPage, pageCount),
      counters,
      close: () => {
        this.#closeTransfer(handle, counters);
        this.#addRegionToContentCache(region, lastCounters.ackedBytes);
      },
    };
  }

  cache(open: (done: Completion<Region | null>) => void): void {
    if (this.#cache === null) return;
    // The cache is only a saving, so memory that cannot be opened is left out.
    open((region) => {
      if (!region.ok || region.value === null) return;
      this.#cache?.keep(region.value);
      region.value.close();
    });
  }

  receivePages(options: PageReceiveOptions, listener: Listener<ReceiveEvent>): PageReceiver {
    const { transferId, epoch, region, isZeroCopy = false, digestKey } = options;
    const handle = this.#requireHandle(
      this.#engine.receivePages(
        this.id,
        transferId,
        epoch,
        region,
        isZeroCopy,
        digestKeyBytes(digestKey),
        options.isEmpty ?? false,
        options.numaNodes ?? [],
      ),
    );
    let lastCounters: PageReceiveCounters = {
      writtenPages: 0,
      stalePages: 0,
      writtenBytes: 0,
      refusedPages: 0,
    };
    const counters = (): PageReceiveCounters => {
      const currentCounters = this.#engine.receiveCounters(handle);
      if (currentCounters !== null) {
        const { writtenPages, stalePages, writtenBytes, refusedPages } = currentCounters;
        lastCounters = { writtenPages, stalePages, writtenBytes, refusedPages };
      }
      return lastCounters;
    };
    this.#transferListeners.set(handle, (event) => {
      if (event.type === 'receiveFailed')
        listener({ type: 'failed', error: this.#transferError(event) });
    });
    return {
      digestTable: ({ isFinal = false } = {}) => {
        const table = this.#engine.digestTable(handle, isFinal);
        if (table === null) throw transferClosedError();
        return digestTableOf(table);
      },
      takeWrittenChunks: (into) => {
        if (!this.#engine.takeWrittenChunks(handle, into)) throw transferClosedError();
      },
      isWritten: (sequence) => {
        const isWritten = this.#engine.isWritten(handle, sequence);
        if (isWritten === null) throw transferClosedError();
        return isWritten;
      },
      revoke: () => this.#engine.revokePages(handle),
      counters,
      close: () => {
        this.#closeTransfer(handle, counters);
        this.#addRegionToContentCache(region, lastCounters.writtenPages);
      },
    };
  }

  sendBytes(options: ByteSendOptions, listener: Listener<ByteSendEvent>): ByteSender {
    this.#onSend?.();
    const { transferId, epoch, listenPath, windowBytes } = options;
    const mayCompress = !options.isAlreadyEncoded;
    const handle = this.#requireHandle(
      this.#engine.sendBytes(this.id, transferId, epoch, listenPath, windowBytes, mayCompress),
      listenPath,
    );
    let lastCounters: ByteCounters = NO_BYTE_COUNTERS;
    const counters = (): ByteCounters => {
      const currentCounters = this.#engine.sendCounters(handle);
      if (currentCounters !== null) {
        const { localBytes, compressedBytes, ackedBytes, wireBytes } = currentCounters;
        lastCounters = { localBytes, compressedBytes, ackedBytes, wireBytes };
      }
      return lastCounters;
    };
    this.#transferListeners.set(handle, (event) => {
      if (event.type === 'localConnected') listener({ type: 'connected' });
      else if (event.type === 'drained') listener({ type: 'drained' });
      else if (event.type === 'sendFailed')
        listener({ type: 'failed', error: this.#transferError(event) });
    });
    return {
      writeReturn: (bytes) => this.#engine.writeReturn(handle, bytes),
      counters,
      close: () => this.#closeTransfer(handle, counters),
    };
  }

  receiveBytes(options: ByteReceiveOptions, listener: Listener<ByteReceiveEvent>): ByteReceiver {
    const { transferId, epoch, connectPath, windowBytes } = options;
    const handle = this.#requireHandle(
      this.#engine.receiveBytes(this.id, transferId, epoch, connectPath, windowBytes),
      connectPath,
    );
    let lastCounters: ByteCounters = NO_BYTE_COUNTERS;
    const counters = (): ByteCounters => {
      const currentCounters = this.#engine.receiveCounters(handle);
      if (currentCounters !== null) {
        const { localBytes, wireBytes } = currentCounters;
        lastCounters = { localBytes, ackedBytes: localBytes, wireBytes };
      }
      return lastCounters;
    };
    this.#transferListeners.set(handle, (event) => {
      if (event.type === 'localConnected') listener({ type: 'connected' });
      else if (event.type === 'return') listener({ type: 'return', bytes: event.bytes });
      else if (event.type === 'localClosed') listener({ type: 'closed' });
      else if (event.type === 'receiveFailed')
        listener({ type: 'failed', error: this.#transferError(event) });
    });
    return { counters, close: () => this.#closeTransfer(handle, counters) };
  }

  writePipe(options: PipeOptions): PipeWriter {
    this.#onSend?.();
    return new NativePipeWriter(this.#openPipe(options, true));
  }

  readPipe(options: PipeOptions, onBytes: PipeListener): PipeReader {
    return new NativePipeReader(this.#openPipe(options, false), onBytes);
  }

  close(): void {
    this.#engine.closeLink(this.id);
  }

  /**
   * After a transfer, adds the region's pages to the content cache in the background. The cache
   * finds pages by content, so even those of a failed migration are useful.
   */
  #addRegionToContentCache(region: Region, transferredCount: number): void {
    if (transferredCount > 0) this.#cache?.keep(region);
  }

  /**
   * Converts a failed transfer's event to an error. `ERR_DWCP_CLOSED` is reported as a lost peer,
   * because a link with open transfers is closed for no other reason.
   */
  #transferError(event: EngineEvent): DwcpError {
    const error = engineEventError(event);
    if (error.code !== 'ERR_DWCP_CLOSED') return error;
    return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `the link to ${this.peer} was lost`, {
      hint: `The link reconnects automatically. If it stays down, check the agent on ${this.peer}.`,
    });
  }

  #openPipe(options: PipeOptions, isWriter: boolean): PipeTransfer {
    const { transferId, epoch, windowBytes, onFailure } = options;
    const engine = this.#engine;
    const handle = this.#requireHandle(
      engine.openPipe(this.id, transferId, epoch, windowBytes, isWriter),
    );
    const onReady = (wake: () => void): void => {
      this.#transferListeners.set(handle, (event) =>
        event.type === 'pipeReady' ? wake() : onFailure(this.#transferError(event)),
      );
    };
    return { engine, handle, onReady, close: () => this.#closeTransfer(handle, () => {}) };
  }

  /** Reads the counters one last time, because callers still ask for them after the close. */
  #closeTransfer(handle: number, counters: () => unknown): void {
    counters();
    this.#transferListeners.delete(handle);
    this.#engine.closeTransfer(handle);
  }

  #requireHandle(answer: number | string, path: LocalEndpoint = ''): number {
    if (typeof answer === 'number') return answer;
    if (answer === 'EBADF')
      throw new DwcpError('ERR_DWCP_CLOSED', `the link to ${this.peer} was closed`, {
        hint: 'Wait until "dwcp status" shows that host as connected, then try again.',
      });
    if (answer === 'ENOSPC') {
      throw new DwcpError(
        'ERR_DWCP_LIMIT',
        `cannot start copying data: too many transfers on the link to ${this.peer} are running at once`,
        {
          hint: 'Wait until a migration to or from that host ends.',
        },
      );
    }
    throw new DwcpError('ERR_DWCP_NATIVE', `cannot open the local socket ${path}: ${answer}`, {
      errno: answer,
      hint: "Check that the VM's QEMU still runs and that the agent's user may open this socket.",
    });
  }
}
