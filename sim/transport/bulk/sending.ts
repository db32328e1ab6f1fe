/**
 * The common parts of transfers on a simulated link. They hold the data, and `native/core` makes
 * the decisions, as in the native engine.
 */
import { type LinkAck, LinkSendCore, type RefusalLog } from '../../../src/native.ts';
import type { CodecPolicy } from '../../../src/ports/transport.ts';
import { assert } from '../../../src/util/assert.ts';
import type { DwcpError } from '../../../src/util/errors.ts';
import type { SimContentCache } from './content-cache.ts';
import type { EncryptionStamp, SimEncryptor } from './encryption.ts';
import type { ByteChunk, ChunkName, PageChunk } from './frame.ts';

/** The value mirrors the native `kChunkFrameOverhead`. */
const OVERHEAD_BYTES = 48 + 4096 * 8;

export interface Ack extends LinkAck {
  /** The number of pages refused so far, because their delta base or cached content was missing. */
  readonly refused: number;
}

/** Reports the progress of every simulated transfer to the checkers. */
export interface TransferObserver {
  /** A transfer begins, possibly under a name that was used on an earlier link. */
  begins(name: ChunkName): void;
  /** `contents` holds each page's fingerprint at the time it was read. */
  built(name: ChunkName, seq: number, pages: readonly number[], contents: readonly number[]): void;
  onWritten(name: ChunkName, seq: number, page: number, content: number): void;
  /** The receiver lacks the page's base or content. */
  refused(name: ChunkName, seq: number, page: number): void;
  released(name: ChunkName, seq: number): void;
  /** `stillQueued` holds the pages of later batches, which may be on their way. */
  batchAcked(name: ChunkName, stillQueued: ReadonlySet<number>): void;
}

/** The services that a link provides to its transfers. */
export interface TransferHost {
  readonly windowBytes: number;
  /** The size of the chunks built from now on. */
  chunkBytes: number;
  codec: CodecPolicy;
  /** Incremented each time the link is tuned. */
  tuning: number;
  readonly observers: readonly TransferObserver[];
  /** This host's content cache, or null. */
  readonly cache: SimContentCache | null;
  /** The fingerprints of the pages that the peer's cache probably holds. */
  guess(): Set<number>;
  /** Decides at random whether to corrupt a delta's base page at the receiver. */
  rots(): boolean;
  sometimes(label: string): void;
  /** Tells the link that a transfer may have chunks to send. */
  kick(): void;
  /**
   * Tells the link to send a receiver's acknowledgement, which changed although no chunk arrived.
   */
  ackChanged(name: ChunkName): void;
  /** A chunk that was built under `tuning` was acknowledged. */
  acked(stream: number, tuning: number): void;
  /** Schedules `run`, never inside this call. */
  later(run: () => void): void;
}

/** A sent chunk, kept for resending until it is acknowledged. */
export interface Staged {
  readonly seq: number;
  readonly frame: Uint8Array;
  readonly tuning: number;
  stream: number;
  /** Null until the chunk is first sent, and on a link without keys. */
  stamp: EncryptionStamp | null;
  encryptor: SimEncryptor | null;
}

export interface Pulled {
  readonly staged: Staged;
  readonly reinjected: boolean;
}

/** The sending half of a transfer. Streams pull chunks from it. */
export abstract class Sending {
  readonly name: ChunkName;
  wireBytes = 0;
  protected readonly host: TransferHost;
  protected readonly core: LinkSendCore;
  protected failed = false;
  /** Sent chunks that are not yet released, by sequence. */
  readonly #staged = new Map<number, Staged>();
  #urgentUntilBytes = 0;

  constructor(host: TransferHost, name: ChunkName) {
    this.host = host;
    this.name = name;
    this.core = new LinkSendCore(host.windowBytes);
  }

  get stagedBytes(): number {
    let bytes = 0;
    for (const { frame } of this.#staged.values()) bytes += frame.length;
    return bytes;
  }

  get isUrgent(): boolean {
    return this.wireBytes < this.#urgentUntilBytes;
  }

  expedite(bytes: number): void {
    this.#urgentUntilBytes = this.wireBytes + bytes;
  }

  pull(stream: number): Pulled | null {
    if (this.failed) return null;
    const lost = this.core.pullReinjection(stream);
    if (lost !== 0) return this.#reinject(lost, stream);
    if (!this.hasWork()) return null;
    const bytes = OVERHEAD_BYTES + this.host.chunkBytes;
    if (!this.core.mayStage(bytes)) return null;
    const seq = this.core.reserve(bytes, stream);
    const frame = this.build(seq);
    this.core.built(seq, frame.length);
    const { tuning } = this.host;
    const staged: Staged = { seq, frame, stream, tuning, stamp: null, encryptor: null };
    this.#staged.set(seq, staged);
    this.wireBytes += frame.length;
    return { staged, reinjected: false };
  }

  /** False when the peer acknowledges a chunk that was never sent. */
  acked(ack: Ack): boolean {
    if (this.failed) return true;
    const released = this.core.acked(ack.cumulative, ack.creditBytes, ack.written);
    if (released === null) return false;
    this.onRefusalCount(ack.refused);
    for (const seq of released) {
      const staged = this.#staged.get(seq);
      if (staged !== undefined) this.host.acked(staged.stream, staged.tuning);
      this.#staged.delete(seq);
      for (const observer of this.host.observers) observer.released(this.name, seq);
      this.released(seq);
    }
    this.advanced();
    return true;
  }

  /**
   * Handles page refusals, and returns how many have been received so far. Returns null if the peer
   * refuses a page that was never sent as a delta or cache reference.
   */
  refused(_first: number, _pages: readonly number[]): number | null {
    return null;
  }

  streamDown(stream: number): void {
    this.core.streamDown(stream);
  }

  fail(error: DwcpError): void {
    if (this.failed) return;
    this.failed = true;
    this.#staged.clear();
    this.host.later(() => this.reportFailure(error));
  }

  protected abstract hasWork(): boolean;
  protected abstract build(seq: number): Uint8Array;
  /** Called with the total number of refused pages that an acknowledgement reports. */
  protected abstract onRefusalCount(refusals: number): void;
  protected abstract released(seq: number): void;
  protected abstract advanced(): void;
  protected abstract reportFailure(error: DwcpError): void;

  #reinject(seq: number, stream: number): Pulled {
    const staged = this.#staged.get(seq);
    assert(staged !== undefined, 'a lost chunk is kept');
    staged.stream = stream;
    this.wireBytes += staged.frame.length;
    return { staged, reinjected: true };
  }
}

/** The receiving half of a transfer. Streams pass verified chunks to it. */
export interface Receiving {
  readonly name: ChunkName;
  /** Whether the chunk with this sequence was already received. */
  holds(seq: number): boolean;
  /** Returns null if the chunk violates the protocol. Its stream is then closed. */
  take(chunk: PageChunk | ByteChunk, frameBytes: number): 'written' | 'duplicate' | null;
  ack(): Ack;
  readonly refusals: RefusalLog;
  fail(error: DwcpError): void;
}
