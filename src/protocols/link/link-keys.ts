/**
 * Derives one session's secrets for encrypting bulk frames, one per direction, with HKDF-SHA-256
 * (RFC 5869) over the control channel's TLS exporter secret. Every reconnect yields new secrets.
 * Both sides contribute random bytes to the salt, so neither can force the reuse of an old secret.
 */
import type { Hmac } from './stream-join.ts';

export const KEY_RANDOM_BYTES = 32;
const SECRET_BYTES = 32;

/** The encryption parameters agreed in the handshake. */
export interface EncryptionParameters {
  readonly keyBits: 128 | 256;
  readonly ownRandom: Uint8Array;
  readonly peerRandom: Uint8Array;
}

export interface LinkSecrets {
  readonly sendSecret: Uint8Array;
  readonly receiveSecret: Uint8Array;
}

export interface KeyDerivationInput {
  readonly hmac: Hmac;
  /** The control channel's exporter secret, which only the two ends know. */
  readonly secret: Uint8Array;
  readonly encryption: EncryptionParameters;
  readonly nodeId: string;
  readonly peer: string;
}

export function deriveLinkSecrets({
  hmac,
  secret,
  encryption,
  nodeId,
  peer,
}: KeyDerivationInput): LinkSecrets {
  const { ownRandom, peerRandom, keyBits } = encryption;
  // Both sides put the lower id first, so that they derive the same salt.
  const hasLowerId = nodeId < peer;
  const salt = hasLowerId ? concatBytes(ownRandom, peerRandom) : concatBytes(peerRandom, ownRandom);
  const pseudorandomKey = hmac(salt, secret);
  const deriveSecret = (from: string, to: string): Uint8Array => {
    const info = encodeAscii(`dwcp bulk v1 aes-${keyBits}-gcm ${from} to ${to}`);
    // The first block of HKDF-Expand is all that is needed.
    return hmac(pseudorandomKey, concatBytes(info, Uint8Array.of(1))).slice(0, SECRET_BYTES);
  };
  const secrets = {
    sendSecret: deriveSecret(nodeId, peer),
    receiveSecret: deriveSecret(peer, nodeId),
  };
  pseudorandomKey.fill(0);
  return secrets;
}

export function wipeSecrets({ sendSecret, receiveSecret }: LinkSecrets): void {
  sendSecret.fill(0);
  receiveSecret.fill(0);
}

/** Encodes node ids and our own labels, which are all ASCII. */
function encodeAscii(text: string): Uint8Array {
  return Uint8Array.from(text, (letter) => letter.charCodeAt(0));
}

function concatBytes(...parts: readonly Uint8Array[]): Uint8Array {
  const bytes = new Uint8Array(parts.reduce((sum, part) => sum + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return bytes;
}
