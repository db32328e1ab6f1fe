/**
 * The simulator's model of AES-GCM. Nothing is encrypted: a frame's `EncryptionStamp` records only the key and
 * the nonce. A frame authenticates only under the same key, and only if undamaged. See
 * `native/crypto/`.
 */
import { isStaleCiphertext, SeenNonces } from '../../../src/native.ts';
import type { BulkKeys } from '../../../src/ports/transport.ts';

export interface EncryptionStamp {
  readonly secret: string;
  /** The key's number within its session and direction. */
  readonly generation: number;
  readonly lane: number;
  readonly counter: number;
}

/** Reports every encryption and every sent chunk to a checker. */
export interface EncryptionObserver {
  /** `by` identifies the encrypting side: one direction of one session of one agent incarnation. */
  onEncrypted(by: string, stamp: EncryptionStamp, tag: number | null): void;
  sent(stamp: EncryptionStamp, tag: number): void;
}

/** The bytes that encryption adds to a frame: nonce and tag. */
export const ENCRYPTION_OVERHEAD_BYTES = 28;
const CHUNK_LANES = 2;
const SMALL_LANE = CHUNK_LANES;
/** Small, so that keys rotate even in short runs, but larger than a link's window. */
const BYTES_PER_KEY = 512 * 1024;
/**
 * Far smaller than the native engine's replay window, so that even short runs must re-encrypt
 * chunks.
 */
const REPLAY_WINDOW = 64;
const KEYS_KEPT = 3;

export class SimLinkKeys {
  readonly bits: 128 | 256;
  readonly encryptor: SimEncryptor;
  readonly opener: SimOpener;

  constructor(by: string, keys: BulkKeys, observer: EncryptionObserver | null) {
    this.bits = keys.keyBits;
    this.encryptor = new SimEncryptor(by, hexOf(keys.sendSecret), observer);
    this.opener = new SimOpener(hexOf(keys.receiveSecret));
  }
}

export class SimEncryptor {
  readonly #by: string;
  readonly #secret: string;
  readonly #observer: EncryptionObserver | null;
  #generation = 0;
  #bytes = 0;
  #turn = 0;
  readonly #counters = new Array<number>(CHUNK_LANES + 1).fill(0);

  constructor(by: string, secret: string, observer: EncryptionObserver | null) {
    this.#by = by;
    this.#secret = secret;
    this.#observer = observer;
  }

  encryptChunk(seq: number, bytes: number, tag: number): EncryptionStamp {
    this.#turn = (this.#turn + 1) % CHUNK_LANES;
    return this.#encrypt(this.#turn, this.drawn(this.#turn, seq), bytes, tag);
  }

  encryptSmall(bytes: number): EncryptionStamp {
    return this.#encrypt(SMALL_LANE, this.drawn(SMALL_LANE, 0), bytes, null);
  }

  /** Every encryption draws a fresh counter, independent of the chunk's sequence. */
  drawn(lane: number, _seq: number): number {
    const counter = (this.#counters[lane] as number) + 1;
    this.#counters[lane] = counter;
    return counter;
  }

  isStale({ generation, lane, counter }: EncryptionStamp): boolean {
    const behind = (this.#counters[lane] as number) - counter;
    return isStaleCiphertext(this.#generation - generation, behind, REPLAY_WINDOW);
  }

  get generation(): number {
    return this.#generation;
  }

  #encrypt(lane: number, counter: number, bytes: number, tag: number | null): EncryptionStamp {
    if (this.#bytes > 0 && this.#bytes + bytes > BYTES_PER_KEY) {
      this.#generation += 1;
      this.#bytes = 0;
    }
    this.#bytes += bytes;
    const stamp = { secret: this.#secret, generation: this.#generation, lane, counter };
    this.#observer?.onEncrypted(this.#by, stamp, tag);
    return stamp;
  }
}

export class SimOpener {
  readonly #secret: string;
  /** One more than the highest generation received. */
  #newest = 1;
  readonly #seen = new SeenNonces(SMALL_LANE + 1);

  constructor(secret: string) {
    this.#secret = secret;
  }

  opens({ secret, generation }: EncryptionStamp): boolean {
    if (secret !== this.#secret) return false;
    if (generation > this.#newest || generation + KEYS_KEPT <= this.#newest) return false;
    if (generation === this.#newest) this.#newest += 1;
    return true;
  }

  /** Marks an authenticated frame's nonce as seen. Returns false if it was seen before. */
  mark({ generation, lane, counter }: EncryptionStamp): boolean {
    return this.#seen.mark(generation, lane, counter);
  }
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}
