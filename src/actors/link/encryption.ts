/**
 * Encryption and authentication of the frames that carry VM memory and disks. The configuration
 * decides whether this host asks for encryption, and the handshake derives each session's keys.
 * Neither depends on whether the link is tuned for a datacenter or the internet.
 */
import { type Cipher, DEFAULT_CIPHER } from '../../ports/encryption.ts';
import type { BulkKeys } from '../../ports/transport.ts';
import type { EncryptionPolicy } from '../../protocols/link/encryption.ts';
import type { LinkAgreement } from '../../protocols/link/handshake.ts';
import { deriveLinkSecrets } from '../../protocols/link/link-keys.ts';
import { hkdfSha256 } from '../../system/hkdf.ts';

interface EncryptionOptions {
  readonly encryption?: 'on' | 'off';
  readonly cipher?: Cipher;
}

export function encryptionPolicy(
  { encryption = 'on', cipher = DEFAULT_CIPHER }: EncryptionOptions,
  { trustedNetwork = encryption === 'off' }: { readonly trustedNetwork?: boolean | undefined },
): EncryptionPolicy {
  return trustedNetwork ? 'off' : cipher;
}

interface SessionKeyInputs {
  readonly nodeId: string;
  readonly peer: string;
  /** A secret exported from the TLS session of the control connection between the two hosts. */
  readonly secret: Uint8Array;
}

/** Null if neither side wants encryption. The caller wipes the keys after installing them. */
export function sessionKeys(
  endpoints: SessionKeyInputs,
  { encryption }: LinkAgreement,
): BulkKeys | null {
  if (encryption === null) return null;
  const { keyBits } = encryption;
  return { keyBits, ...deriveLinkSecrets({ ...endpoints, hkdf: hkdfSha256, encryption }) };
}
