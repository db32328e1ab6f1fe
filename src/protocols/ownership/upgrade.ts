/**
 * The upgrade to data format 3. One log entry gives the cluster its identity and puts the rules of this format in force.
 *
 * Until that entry, replicas of older releases must hold the same state and give the same answers. So a host announces
 * its release in the nonce of its `begin`, which they store without reading it, and an entry that comes too early is
 * answered as they answer any command that they do not know.
 */
import type { ByteReader, ByteWriter } from './bytes.ts';
import { UPGRADED_MARK } from './types.ts';

/** Nonces of format 2 continue with hexadecimal digits after their mark. */
const FORMAT_3_MARK = `${UPGRADED_MARK}v3`;
export const DIRECTORY_ID_BYTES = 8;
export const NONCE_BYTES = 8;
const IDENTITY = /^[0-9a-f]{32}$/;

/** The nonce of one start of an agent. `directoryId` is random, and the same for all starts on one data directory. */
export function nonceOf(directoryId: string, random: string): string {
  return `${FORMAT_3_MARK}${directoryId}.${random}`;
}

/** Null for the nonce of an older release. */
export function directoryIdOf(nonce: string): string | null {
  const end = nonce.indexOf('.');
  return nonce.startsWith(FORMAT_3_MARK) && end > 0 ? nonce.slice(FORMAT_3_MARK.length, end) : null;
}

/** The identity that a start proposes: the 128 random bits of its nonce. */
export function identityFrom(nonce: string): string {
  return nonce.slice(FORMAT_3_MARK.length).replace('.', '');
}

export function isIdentity(text: string): boolean {
  return IDENTITY.test(text);
}

/** Every host of the cluster, with the nonce of its last start; null for a host that never started. */
export type HostNonces = () => readonly (readonly [host: string, nonce: string | null])[];

export class Upgrade {
  readonly #nonces: HostNonces;
  #identity: string | null = null;

  constructor(nonces: HostNonces) {
    this.#nonces = nonces;
  }

  /** Random, so that a second bootstrap cannot repeat it. Null before the entry, and never changed after it. */
  get identity(): string | null {
    return this.#identity;
  }

  /** The hosts that may run an older release. A host that never started is one of them: nobody knows what it runs. */
  waitsFor(): readonly string[] {
    if (this.#identity !== null) return [];
    return this.#nonces().flatMap(([host, nonce]) =>
      directoryIdOf(nonce ?? '') === null ? host : [],
    );
  }

  /** An entry that comes too early changes nothing, and the first identity stays. */
  apply(identity: string): void {
    if (isIdentity(identity) && this.waitsFor().length === 0) this.#identity ??= identity;
  }

  /** After the entry, a host starts only with this format, and only on the data directory of its last start. */
  admits(nonce: string, lastNonce: string | null): boolean {
    if (this.#identity === null) return true;
    const directoryId = directoryIdOf(nonce);
    return directoryId !== null && directoryId === directoryIdOf(lastNonce ?? nonce);
  }

  /** Only after the entry. */
  write(writer: ByteWriter): void {
    writer.name(this.#identity ?? '');
  }

  /** A state that ends here is from before the entry. */
  read(reader: ByteReader): void {
    this.#identity = reader.isWhole ? null : reader.name();
  }
}
