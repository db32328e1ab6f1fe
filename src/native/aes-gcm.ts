/** The cipher that encrypts a link's frames, exposed for tests. See `native/crypto/gcm.h`. */
import { untypedAddon } from './addon.ts';

type ByteSegments = readonly Uint8Array[];

/** Each part of `from` is written to the same part of `to`. */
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
  readonly AesGcm: new (key: Uint8Array, isForEncryption: boolean) => AesGcm;
}

const addon = untypedAddon as AesGcmAddon;

export const AesGcm = addon.AesGcm;
