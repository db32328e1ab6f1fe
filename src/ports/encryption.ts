/** The ciphers that can encrypt and authenticate memory in transit. */
export const CIPHERS = ['aes-128-gcm', 'aes-256-gcm'] as const;

export type Cipher = (typeof CIPHERS)[number];

/** Memory is encrypted by default. */
export const DEFAULT_CIPHER: Cipher = 'aes-128-gcm';
