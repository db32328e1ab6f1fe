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

const ENCRYPTION_FEATURE = 'sealed-bulk';
const AES_256_FEATURE = 'sealed-bulk-256';

/** The encryption features that this build supports. */
export const ENCRYPTION_FEATURES: readonly string[] = [ENCRYPTION_FEATURE, AES_256_FEATURE];

/** The handshake features that a side requires in order to get this cipher. */
export function requiredFeaturesFor(policy: EncryptionPolicy): readonly string[] {
  if (policy === 'off') return [];
  return policy === 'aes-128-gcm' ? [ENCRYPTION_FEATURE] : [ENCRYPTION_FEATURE, AES_256_FEATURE];
}

/** Returns null if neither side requires encryption. */
export function agreedKeyBits(
  localFeatures: readonly string[],
  peerFeatures: readonly string[],
): 128 | 256 | null {
  const combinedFeatures = new Set([...localFeatures, ...peerFeatures]);
  if (combinedFeatures.has(AES_256_FEATURE)) return 256;
  return combinedFeatures.has(ENCRYPTION_FEATURE) ? 128 : null;
}

export function cipherName(keyBits: number): EncryptionPolicy {
  if (keyBits === 0) return 'off';
  return keyBits === 256 ? 'aes-256-gcm' : 'aes-128-gcm';
}
