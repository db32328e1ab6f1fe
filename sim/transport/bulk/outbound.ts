/** The sending half of a simulated bulk link: paces, encrypts and spreads chunks over the streams. */
import { PacingBucket } from '../../../src/native.ts';
import { DwcpError } from '../../../src/util/errors.ts';
import type { SimEvent } from '../../world/event-queue.ts';
import type { SimHost } from '../../world/world.ts';
import {
  ENCRYPTION_OVERHEAD_BYTES,
  type EncryptionObserver,
  type EncryptionStamp,
} from './encryption.ts';
import { type ChunkName, tagOfFrame } from './frame.ts';
import { type Carrier, isSame, type LinkState } from './link-state.ts';
import type { Ack, Sending, Staged } from './sending.ts';

export class Outbound {
  readonly senders: (Sending & { close(): void })[] = [];
  /** How often a writable stream found no chunk to send. */
  idlePulls = 0;
  readonly #host: SimHost;
  readonly #state: LinkState;
  readonly #encryptionObserver: EncryptionObserver | null;
  readonly #bucket = new PacingBucket();
  #turn = 0;
  #isPumping = false;
  #throttled: SimEvent | null = null;

  constructor(host: SimHost, state: LinkState, encryptionObserver: EncryptionObserver | null) {
    this.#host = host;
    this.#state = state;
    this.#encryptionObserver = encryptionObserver;
  }

  setRate(bytesPerSec: number): void {
    this.#bucket.setRate(bytesPerSec, this.#host.world.nowUs);
    this.kick();
  }

  onRefused(stream: Carrier, name: ChunkName, first: number, pages: readonly number[]): void {
    const sender = this.senders.find((each) => isSame(each.name, name));
    if (sender === undefined) return;
    const newlyRefused = sender.refused(first, pages);
    if (newlyRefused === null)
      return stream.fail('ERR_DWCP_PROTOCOL', 'refuses what was never named');
    stream.sendRefusalsAck(name, newlyRefused);
  }

  onAck(stream: Carrier, name: ChunkName, ack: Ack): void {
    const sender = this.senders.find((each) => isSame(each.name, name));
    if (sender === undefined) return;
    if (!sender.acked(ack)) {
      return stream.fail('ERR_DWCP_PROTOCOL', 'the peer acknowledged a chunk that was never sent');
    }
    this.kick();
  }

  onReset(name: ChunkName): void {
    const sender = this.senders.find((each) => isSame(each.name, name));
    sender?.fail(new DwcpError('ERR_DWCP_PROTOCOL', 'the peer has no open transfer with this id'));
  }

  /** Lets every writable stream pull chunks until none are left. */
  kick(): void {
    if (this.#isPumping || this.#state.isClosed) return;
    this.#isPumping = true;
    try {
      let hasProgressed = true;
      while (hasProgressed) {
        hasProgressed = false;
        for (const stream of this.#state.streams) {
          if (stream.mayWrite && this.#feed(stream)) hasProgressed = true;
        }
      }
    } finally {
      this.#isPumping = false;
    }
  }

  #feed(stream: Carrier): boolean {
    if (this.senders.some((sender) => sender.isUrgent && this.#sendChunk(sender, stream)))
      return true;
    if (this.senders.length === 0 || this.#isThrottled()) return false;
    for (let tried = 0; tried < this.senders.length; tried += 1) {
      const sender = this.senders[this.#turn % this.senders.length] as Sending;
      this.#turn += 1;
      if (this.#sendChunk(sender, stream)) return true;
    }
    this.idlePulls += 1;
    return false;
  }

  #sendChunk(sender: Sending, stream: Carrier): boolean {
    const pulled = sender.pull(stream.id);
    if (pulled === null) return false;
    const { staged, reinjected } = pulled;
    const { frame } = staged;
    this.#state.counts.chunksSent += 1;
    if (reinjected) this.#state.counts.chunksReinjected += 1;
    this.#encrypt(staged, reinjected);
    const bytes = frame.length + (staged.stamp === null ? 0 : ENCRYPTION_OVERHEAD_BYTES);
    this.#state.counts.wireBytesSent += bytes;
    this.#bucket.take(bytes);
    stream.sendChunk(frame, staged.stamp);
    return true;
  }

  /**
   * Encrypts a chunk. A resent chunk reuses its encrypted frame, unless the session has changed or
   * its key or nonce is too old for the receiver.
   */
  #encrypt(staged: Staged, reinjected: boolean): void {
    if (this.#state.keys === null) return;
    const { encryptor } = this.#state.keys;
    const { world } = this.#host;
    const { frame, seq } = staged;
    const tag = tagOfFrame(frame);
    const isSame =
      staged.stamp !== null && staged.encryptor === encryptor && !encryptor.isStale(staged.stamp);
    if (!isSame) {
      if (staged.stamp !== null) this.#state.counts.chunksReencrypted += 1;
      world.sometimes('a chunk was encrypted again', staged.stamp !== null);
      const { generation } = encryptor;
      staged.stamp = encryptor.encryptChunk(seq, frame.length, tag);
      staged.encryptor = encryptor;
      world.sometimes('a key followed another', encryptor.generation !== generation);
    }
    world.sometimes('a chunk went out again as it was', isSame && reinjected);
    this.#encryptionObserver?.sent(staged.stamp as EncryptionStamp, tag);
  }

  #isThrottled(): boolean {
    const waitUs = this.#bucket.waitUs(this.#host.world.nowUs);
    if (waitUs === 0) return false;
    if (this.#throttled !== null) return true;
    this.#throttled = this.#host.after(waitUs, 'pacing', () => {
      this.#throttled = null;
      this.kick();
    });
    return true;
  }
}
