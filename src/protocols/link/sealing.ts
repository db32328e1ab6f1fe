/**
 * Negotiates whether a link's bulk frames are encrypted and authenticated. A side that wants this
 * lists it as a required feature, so the peer must comply or refuse the link. The longer key wins,
 * so neither side can weaken the protection that the other asks for.
 */
import type { Cipher } from '../../ports/encryption.ts';

/**
 * The cipher that this host wants on a link, or `off` if the operator has declared the network to
 * that peer trusted.
 */
export type EncryptionPolicy = Cipher | 'off';

const SEALED = 'sealed-bulk';
const LONG_KEYS = 'sealed-bulk-256';

/** The encryption features that this build supports. */
export const SEALING_FEATURES: readonly string[] = [SEALED, LONG_KEYS];

/** The handshake features that a side requires in order to get this cipher. */
export function requiredBy(wish: EncryptionPolicy): readonly string[] {
  if (wish === 'off') return [];
  return wish === 'aes-128-gcm' ? [SEALED] : [SEALED, LONG_KEYS];
}

/** Returns null if neither side requires encryption. */
export function agreedKeyBits(
  ours: readonly string[],
  theirs: readonly string[],
): 128 | 256 | null {
  const either = new Set([...ours, ...theirs]);
  if (either.has(LONG_KEYS)) return 256;
  return either.has(SEALED) ? 128 : null;
}

export function sealingName(keyBits: number): EncryptionPolicy {
  if (keyBits === 0) return 'off';
  return keyBits === 256 ? 'aes-256-gcm' : 'aes-128-gcm';
}
