/**
 * Checks that no key is used with the same nonce twice in the whole run, across crashes, restarts
 * and reconnects. Each key must encrypt for one direction of one session, and a resent frame must
 * equal the frame first encrypted with its nonce.
 */
import type { EncryptionObserver, EncryptionStamp } from '../transport/bulk/encryption.ts';
import type { Finding } from '../world/violation.ts';

/**
 * The tags of the frames that a key encrypted, by nonce. Small frames are never resent, so their
 * tag is null.
 */
interface Key {
  readonly by: string;
  readonly tagsByNonce: Map<number, number | null>;
}

const LANES_MAX = 8;

export class Nonces implements EncryptionObserver {
  readonly #keys = new Map<string, Map<number, Key>>();
  #finding: Finding | null = null;

  onEncrypted(by: string, stamp: EncryptionStamp, tag: number | null): void {
    const { generation, lane, counter } = stamp;
    const key = this.#keyOf(by, stamp);
    const nonce = counter * LANES_MAX + lane;
    if (key.by !== by) this.#recordFinding(`${by} seals with the key of ${key.by}`);
    if (key.tagsByNonce.has(nonce)) {
      this.#recordFinding(`${by} seals twice as ${lane}/${counter} under its key ${generation}`);
    }
    key.tagsByNonce.set(nonce, tag);
  }

  sent(stamp: EncryptionStamp, tag: number): void {
    const { generation, lane, counter } = stamp;
    const key = this.#keyOf('nobody', stamp);
    if (key.tagsByNonce.get(counter * LANES_MAX + lane) === tag) return;
    const what = `${lane}/${counter} under key ${generation}`;
    this.#recordFinding(`${key.by} sent as ${what} another chunk than it sealed so`);
  }

  check(): Finding | null {
    return this.#finding;
  }

  #keyOf(by: string, { secret, generation }: EncryptionStamp): Key {
    let generations = this.#keys.get(secret);
    if (generations === undefined) {
      generations = new Map();
      this.#keys.set(secret, generations);
    }
    let key = generations.get(generation);
    if (key === undefined) {
      key = { by, tagsByNonce: new Map() };
      generations.set(generation, key);
    }
    return key;
  }

  #recordFinding(message: string): void {
    this.#finding ??= { message };
  }
}
