/**
 * Derives one session's secrets for encrypting bulk frames, one per direction, with HKDF-SHA-256
 * (RFC 5869) over the control channel's TLS exporter secret. Every reconnect yields new secrets.
 * Both sides contribute random bytes to the salt, so neither can force the reuse of an old secret.
 */

export const KEY_RANDOM_BYTES = 32;
const SECRET_BYTES = 32;

export type Hkdf = (
  secret: Uint8Array,
  salt: Uint8Array,
  info: string,
  bytes: number,
) => Uint8Array;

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
  readonly hkdf: Hkdf;
  /** The control channel's exporter secret, which only the two ends know. */
  readonly secret: Uint8Array;
  readonly encryption: EncryptionParameters;
  readonly nodeId: string;
  readonly peer: string;
}

export function deriveLinkSecrets({
  hkdf,
  secret,
  encryption,
  nodeId,
  peer,
}: KeyDerivationInput): LinkSecrets {
  const { ownRandom, peerRandom, keyBits } = encryption;
  // Both sides put the lower id first, so that they derive the same salt.
  const [first, second] = nodeId < peer ? [ownRandom, peerRandom] : [peerRandom, ownRandom];
  const salt = Uint8Array.of(...first, ...second);
  const deriveSecret = (from: string, to: string): Uint8Array =>
    hkdf(secret, salt, `dwcp bulk v1 aes-${keyBits}-gcm ${from} to ${to}`, SECRET_BYTES);
  return { sendSecret: deriveSecret(nodeId, peer), receiveSecret: deriveSecret(peer, nodeId) };
}

export function wipeSecrets({ sendSecret, receiveSecret }: LinkSecrets): void {
  sendSecret.fill(0);
  receiveSecret.fill(0);
}
