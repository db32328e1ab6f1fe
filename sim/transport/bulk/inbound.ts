/** The receiving half of a simulated bulk link: verifies chunks, stores them and acknowledges them. */
import { isReplay } from '../../../src/native.ts';
import type { SimEvent } from '../../world/event-queue.ts';
import type { SimHost } from '../../world/world.ts';
import type { EncryptionStamp } from './encryption.ts';
import { type ByteChunk, type ChunkName, decodeChunk, type PageChunk } from './frame.ts';
import { type Carrier, isSame, type LinkState, nameOf } from './link-state.ts';
import type { Receiving } from './sending.ts';

/**
 * The interval at which unconfirmed page refusals are resent. It matches the native engine's tick.
 */
const TICK_US = 20_000;

export class Inbound {
  readonly receivers: (Receiving & { close(): void })[] = [];
  /** The longest gap between two stored chunks since the link was last tuned. */
  stallUs = 0;
  readonly #host: SimHost;
  readonly #state: LinkState;
  #repeats: SimEvent | null = null;
  /** A chunk that an eavesdropper kept for a replay. */
  #capturedFrame: { readonly frame: Uint8Array; readonly stamp: EncryptionStamp } | null = null;
  #lastWrittenUs: number | null = null;

  constructor(host: SimHost, state: LinkState) {
    this.#host = host;
    this.#state = state;
  }

  /** Repeats the acknowledgements and credit on a new stream, since the sender may have missed them. */
  attached(stream: Carrier): void {
    const acks = this.receivers.map((receiver) => ({ name: receiver.name, ack: receiver.ack() }));
    for (const { name, ack } of acks) stream.sendAck(name, ack);
    this.#sendRefusals();
  }

  onChunk(stream: Carrier, frame: Uint8Array, stamp: EncryptionStamp | null): void {
    this.#state.counts.wireBytesReceived += frame.length;
    const isFresh = stamp === null || this.#state.keys?.opener.mark(stamp) === true;
    const chunk = decodeChunk(frame);
    if (chunk === null) {
      this.#state.counts.chunksCorrupt += 1;
      return stream.fail('ERR_DWCP_CORRUPT', 'a chunk failed its checksum');
    }
    const receiver = this.receivers.find(({ name }) => isSame(name, chunk));
    if (receiver === undefined) return stream.sendReset(nameOf(chunk));
    if (isReplay(isFresh, receiver.holds(chunk.seq))) return this.replayed(stream);
    this.#take(stream, receiver, chunk, frame.length);
    if (stamp !== null) this.#captureAndReplay(stream, frame, stamp);
  }

  /** Simulates an eavesdropper that keeps a frame and replays it later. */
  #captureAndReplay(stream: Carrier, frame: Uint8Array, stamp: EncryptionStamp): void {
    const capturedFrame = this.#capturedFrame;
    this.#capturedFrame ??= { frame, stamp };
    if (capturedFrame === null || !this.#host.world.buggify('a chunk is replayed')) return;
    this.#capturedFrame = null;
    stream.inject(capturedFrame.frame, capturedFrame.stamp);
  }

  /** Ends a stream whose frame failed authentication. */
  forged(stream: Carrier): void {
    this.#state.counts.framesForged += 1;
    stream.fail('ERR_DWCP_CORRUPT', 'a frame failed authentication');
  }

  /** Ends a stream that carried a replayed frame. */
  replayed(stream: Carrier): void {
    this.#state.counts.framesReplayed += 1;
    this.#host.world.sometimes('a replayed frame ended its stream');
    stream.fail('ERR_DWCP_PROTOCOL', 'a frame was rejected as a replay');
  }

  #take(
    stream: Carrier,
    receiver: Receiving,
    chunk: PageChunk | ByteChunk,
    frameBytes: number,
  ): void {
    const taken = receiver.take(chunk, frameBytes);
    if (taken === null) return stream.fail('ERR_DWCP_PROTOCOL', 'sequence or credit exceeded');
    if (taken === 'written') this.#onChunkWritten();
    else this.#state.counts.chunksDuplicate += 1;
    if (receiver.refusals.hasUnconfirmed()) this.#sendRefusals();
    stream.sendAck(receiver.name, receiver.ack());
  }

  /** Repeats refusals until the sender confirms them, because a dying stream loses its frames. */
  #sendRefusals(): void {
    const [stream] = this.#state.streams;
    const waiting = this.receivers.filter(({ refusals }) => refusals.hasUnconfirmed());
    if (stream === undefined || waiting.length === 0) return;
    for (const { name, refusals } of waiting) {
      const unreportedRefusals = refusals.tell();
      if (unreportedRefusals !== null)
        stream.sendRefused(name, unreportedRefusals.first, unreportedRefusals.pages);
    }
    if (this.#repeats !== null) return;
    this.#repeats = this.#host.after(TICK_US, 'refusals', () => {
      this.#repeats = null;
      for (const { refusals } of this.receivers) refusals.tick();
      if (!this.#state.isClosed) this.#sendRefusals();
    });
  }

  onRefusalsAcked(stream: Carrier, name: ChunkName, refusals: number): void {
    const receiver = this.receivers.find((each) => isSame(each.name, name));
    if (receiver === undefined || receiver.refusals.confirm(refusals)) return;
    stream.fail('ERR_DWCP_PROTOCOL', 'the peer confirmed page refusals that were never sent');
  }

  reportAck(name: ChunkName): void {
    const receiver = this.receivers.find((each) => isSame(each.name, name));
    if (receiver === undefined) return;
    for (const stream of this.#state.streams) stream.sendAck(name, receiver.ack());
  }

  #onChunkWritten(): void {
    const { nowUs } = this.#host.world;
    this.#state.counts.chunksWritten += 1;
    if (this.#lastWrittenUs !== null)
      this.stallUs = Math.max(this.stallUs, nowUs - this.#lastWrittenUs);
    this.#lastWrittenUs = nowUs;
  }
}
