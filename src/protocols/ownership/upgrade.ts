/**
 * The upgrade to data format 3. One log entry gives the cluster its identity and enables the rules
 * of this format.
 *
 * Until that entry, state and answers must match those of older releases. A host therefore
 * announces its release in the nonce of its `begin`, which older releases store without
 * interpreting. An upgrade entry that comes too early gets the answer that they give to any unknown
 * command.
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

/** The cluster identity that an agent proposes: the 128 random bits of its start nonce. */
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

  /**
   * The hosts that may run an older release. This includes hosts that never started, whose release
   * is unknown.
   */
  waitsFor(): readonly string[] {
    if (this.#identity !== null) return [];
    return this.#nonces().flatMap(([host, nonce]) =>
      directoryIdOf(nonce ?? '') === null ? host : [],
    );
  }

  /** Ignored if a host has yet to upgrade or the cluster already has an identity. */
  apply(identity: string): void {
    if (isIdentity(identity) && this.waitsFor().length === 0) this.#identity ??= identity;
  }

  /** After the entry, a host starts only with this format, and only on the data directory of its last start. */
  admits(nonce: string, lastNonce: string | null): boolean {
    if (this.#identity === null) return true;
    const directoryId = directoryIdOf(nonce);
    return directoryId !== null && directoryId === directoryIdOf(lastNonce ?? nonce);
  }

  /** Call only after the upgrade entry was applied. */
  write(writer: ByteWriter): void {
    writer.name(this.#identity ?? '');
  }

  /** A snapshot that ends before this section predates the upgrade entry. */
  read(reader: ByteReader): void {
    this.#identity = reader.isWhole ? null : reader.name();
  }
}
