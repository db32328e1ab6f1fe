/**
 * The simulator's model of AES-GCM. Nothing is encrypted: a frame's `Seal` records only the key and
 * the nonce. A frame authenticates only under the same key, and only if undamaged. See
 * `native/crypto/`.
 */
import { isStaleCiphertext, SeenNonces } from '../../../src/native.ts';
import type { BulkKeys } from '../../../src/ports/transport.ts';

export interface Seal {
  readonly secret: string;
  /** The key's number within its session and direction. */
  readonly generation: number;
  readonly lane: number;
  readonly counter: number;
}

/** Reports every encryption and every sent chunk to a checker. */
export interface SealObserver {
  /** `by` identifies the encrypting side: one direction of one session of one agent incarnation. */
  sealed(by: string, seal: Seal, tag: number | null): void;
  sent(seal: Seal, tag: number): void;
}

/** The bytes that encryption adds to a frame: nonce and tag. */
export const SEAL_BYTES = 28;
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
  readonly sealer: SimSealer;
  readonly opener: SimOpener;

  constructor(by: string, keys: BulkKeys, observer: SealObserver | null) {
    this.bits = keys.keyBits;
    this.sealer = new SimSealer(by, hexOf(keys.sendSecret), observer);
    this.opener = new SimOpener(hexOf(keys.receiveSecret));
  }
}

export class SimSealer {
  readonly #by: string;
  readonly #secret: string;
  readonly #observer: SealObserver | null;
  #generation = 0;
  #bytes = 0;
  #turn = 0;
  readonly #counters = new Array<number>(CHUNK_LANES + 1).fill(0);

  constructor(by: string, secret: string, observer: SealObserver | null) {
    this.#by = by;
    this.#secret = secret;
    this.#observer = observer;
  }

  encryptChunk(seq: number, bytes: number, tag: number): Seal {
    this.#turn = (this.#turn + 1) % CHUNK_LANES;
    return this.#seal(this.#turn, this.drawn(this.#turn, seq), bytes, tag);
  }

  encryptSmall(bytes: number): Seal {
    return this.#seal(SMALL_LANE, this.drawn(SMALL_LANE, 0), bytes, null);
  }

  /** Every encryption draws a fresh counter, independent of the chunk's sequence. */
  drawn(lane: number, _seq: number): number {
    const counter = (this.#counters[lane] as number) + 1;
    this.#counters[lane] = counter;
    return counter;
  }

  isStale({ generation, lane, counter }: Seal): boolean {
    const behind = (this.#counters[lane] as number) - counter;
    return isStaleCiphertext(this.#generation - generation, behind, REPLAY_WINDOW);
  }

  get generation(): number {
    return this.#generation;
  }

  #seal(lane: number, counter: number, bytes: number, tag: number | null): Seal {
    if (this.#bytes > 0 && this.#bytes + bytes > BYTES_PER_KEY) {
      this.#generation += 1;
      this.#bytes = 0;
    }
    this.#bytes += bytes;
    const seal = { secret: this.#secret, generation: this.#generation, lane, counter };
    this.#observer?.sealed(this.#by, seal, tag);
    return seal;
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

  opens({ secret, generation }: Seal): boolean {
    if (secret !== this.#secret) return false;
    if (generation > this.#newest || generation + KEYS_KEPT <= this.#newest) return false;
    if (generation === this.#newest) this.#newest += 1;
    return true;
  }

  /** Marks an authenticated frame's nonce as seen. Returns false if it was seen before. */
  mark({ generation, lane, counter }: Seal): boolean {
    return this.#seen.mark(generation, lane, counter);
  }
}

function hexOf(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}
