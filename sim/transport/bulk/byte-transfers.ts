/**
 * Forwards a local socket's byte stream over a link; see `native/engine/transfer/byte_transfer.cc`.
 */
import { LinkReceiveCore, RefusalLog } from '../../../src/native.ts';
import type {
  ByteCounters,
  ByteReceiveEvent,
  ByteReceiver,
  ByteSendEvent,
  ByteSender,
} from '../../../src/ports/transport.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import { type ByteChunk, type ChunkName, encodeBytes, type PageChunk } from './frame.ts';
import type { LocalEnd } from './local-socket.ts';
import { type Ack, type Receiving, Sending, type TransferHost } from './sending.ts';

const RETURN_PIECE_BYTES = 64 * 1024;

export class ByteSending extends Sending implements ByteSender {
  #listener: ((event: ByteSendEvent) => void) | null;
  readonly #stopListening: () => void;
  #local: LocalEnd | null = null;
  #return: Uint8Array[] = [];
  #localBytes = 0;
  #ackedBytes = 0;
  readonly #bytesOf = new Map<number, number>();
  #endSeq: number | null = null;
  #isDrained = false;

  constructor(
    host: TransferHost,
    name: ChunkName,
    listener: (event: ByteSendEvent) => void,
    stopListening: () => void,
  ) {
    super(host, name);
    this.#listener = listener;
    this.#stopListening = stopListening;
  }

  accepted(local: LocalEnd): void {
    if (this.failed || this.#local !== null) return local.close();
    this.#local = local;
    this.#stopListening();
    local.subscribe(() => {
      this.#flushReturn();
      this.host.kick();
    });
    this.host.later(() => this.#listener?.({ type: 'connected' }));
  }

  writeReturn(bytes: Uint8Array): void {
    if (this.failed || this.#local === null) return;
    this.#return.push(bytes);
    this.#flushReturn();
  }

  counters(): ByteCounters {
    return {
      localBytes: this.#localBytes,
      ackedBytes: this.#ackedBytes,
      wireBytes: this.wireBytes,
    };
  }

  close(): void {
    this.#listener = null;
    this.failed = true;
    this.#closeLocalSocket();
  }

  protected hasWork(): boolean {
    const local = this.#local;
    if (local === null || this.#endSeq !== null) return false;
    return local.unreadBytes > 0 || local.isAtEnd;
  }

  protected build(seq: number): Uint8Array {
    const payload = (this.#local as LocalEnd).read(this.host.chunkBytes);
    this.#localBytes += payload.length;
    this.#bytesOf.set(seq, payload.length);
    if (payload.length === 0) this.#endSeq = seq;
    return encodeBytes(this.name, seq, payload, payload.length === 0);
  }

  protected onRefusalCount(): void {}

  protected released(seq: number): void {
    this.#ackedBytes += this.#bytesOf.get(seq) ?? 0;
    this.#bytesOf.delete(seq);
  }

  protected advanced(): void {
    if (this.#endSeq === null || this.#isDrained || this.core.cumulative() < this.#endSeq) return;
    this.#isDrained = true;
    this.host.later(() => this.#listener?.({ type: 'drained' }));
  }

  protected reportFailure(error: DwcpError): void {
    this.#closeLocalSocket();
    this.#listener?.({ type: 'failed', error });
  }

  #closeLocalSocket(): void {
    this.#stopListening();
    this.#local?.close();
    this.#local = null;
  }

  #flushReturn(): void {
    const local = this.#local;
    if (local === null) return;
    while (this.#return.length > 0) {
      const first = this.#return[0] as Uint8Array;
      const taken = local.write(first);
      if (taken < first.length) {
        this.#return[0] = first.subarray(taken);
        return;
      }
      this.#return.shift();
    }
  }
}

export class ByteReceiving implements Receiving, ByteReceiver {
  readonly name: ChunkName;
  readonly #host: TransferHost;
  /** Stays empty, because bytes are never refused. */
  readonly refusals: RefusalLog = new RefusalLog();
  readonly #core: LinkReceiveCore;
  readonly #local: LocalEnd;
  readonly #bufferedChunks = new Map<number, ByteChunk>();
  #listener: ((event: ByteReceiveEvent) => void) | null;
  #nextSeq = 1;
  #written = 0;
  #localBytes = 0;
  #wireBytes = 0;
  #returnEnded = false;
  #isOver = false;

  constructor(
    host: TransferHost,
    name: ChunkName,
    local: LocalEnd,
    listener: (event: ByteReceiveEvent) => void,
  ) {
    this.name = name;
    this.#host = host;
    this.#local = local;
    this.#listener = listener;
    this.#core = new LinkReceiveCore(host.windowBytes, 0);
    local.subscribe(() => this.#onLocal());
    host.later(() => this.#listener?.({ type: 'connected' }));
  }

  holds(seq: number): boolean {
    return this.#core.holds(seq);
  }

  /**
   * Buffers a chunk until all earlier ones are written. It is acknowledged once the local socket
   * has accepted it.
   */
  take(chunk: PageChunk | ByteChunk, frameBytes: number): 'written' | 'duplicate' | null {
    if (chunk.type !== 'bytes') return null;
    if (this.#isOver) return 'duplicate';
    const offer = this.#core.offered(chunk.seq, frameBytes);
    if (offer !== 'new') return offer === 'duplicate' ? offer : null;
    this.#bufferedChunks.set(chunk.seq, chunk);
    this.#wireBytes += frameBytes;
    this.#flush();
    return 'written';
  }

  ack(): Ack {
    return Object.assign(this.#core.ack(), { refused: 0 });
  }

  counters(): ByteCounters {
    const localBytes = this.#localBytes;
    return { localBytes, ackedBytes: localBytes, wireBytes: this.#wireBytes };
  }

  close(): void {
    this.#listener = null;
    this.#isOver = true;
    this.#local.close();
  }

  fail(error: DwcpError): void {
    if (this.#isOver) return;
    this.#isOver = true;
    this.#local.close();
    this.#host.later(() => this.#listener?.({ type: 'failed', error }));
  }

  #flush(): void {
    let changed = false;
    for (;;) {
      const seq = this.#nextSeq;
      const chunk = this.#bufferedChunks.get(seq);
      if (chunk === undefined || this.#isOver) break;
      if (this.#local.isBroken) {
        const message = 'cannot write to the local socket of a forwarded stream';
        this.fail(new DwcpError('ERR_DWCP_NATIVE', message));
        break;
      }
      const rest = chunk.payload.subarray(this.#written);
      const taken = this.#local.write(rest);
      this.#written += taken;
      this.#localBytes += taken;
      if (taken < rest.length) break;
      if (chunk.isEnd) this.#local.end();
      this.#bufferedChunks.delete(seq);
      this.#written = 0;
      this.#core.markWritten(seq);
      this.#nextSeq += 1;
      changed = true;
    }
    if (changed) this.#host.ackChanged(this.name);
  }

  #onLocal(): void {
    if (this.#isOver) return;
    this.#flush();
    while (this.#local.unreadBytes > 0) {
      const bytes = this.#local.read(RETURN_PIECE_BYTES);
      this.#host.later(() => this.#listener?.({ type: 'return', bytes }));
    }
    if (!this.#local.isAtEnd || this.#returnEnded) return;
    this.#returnEnded = true;
    this.#host.later(() => this.#listener?.({ type: 'closed' }));
  }
}
