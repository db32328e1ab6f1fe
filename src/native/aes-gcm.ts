/** The libraries that encrypt a link's frames. See `native/crypto/gcm_library.h`. */
import { addon } from './addon.ts';

export interface AesGcmLibrary {
  readonly name: string;
  readonly version: string;
  /** Measured in this process, on one core with a 128-bit key. */
  readonly bytesPerSec: number;
}

type ByteSegments = readonly Uint8Array[];

/** One library's cipher, for tests. Each part of `from` is written to the same part of `to`. */
export interface AesGcm {
  /** Returns the authentication tag. */
  encrypt(nonce: Uint8Array, header: Uint8Array, from: ByteSegments, to: ByteSegments): Uint8Array;
  open(
    nonce: Uint8Array,
    header: Uint8Array,
    from: ByteSegments,
    to: ByteSegments,
    tag: Uint8Array,
  ): boolean;
}

export interface AesGcmAddon {
  readonly AesGcm: new (library: string, key: Uint8Array, isForEncryption: boolean) => AesGcm;
  readonly aesGcmLibraries: () => readonly AesGcmLibrary[];
}

export const AesGcm: AesGcmAddon['AesGcm'] = addon.AesGcm;
/** The usable libraries, of which links use the first. */
export const aesGcmLibraries: AesGcmAddon['aesGcmLibraries'] = addon.aesGcmLibraries;
