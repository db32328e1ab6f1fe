import { hkdfSync } from 'node:crypto';

/** HKDF-SHA-256, passed in to the protocol state machines, which may not import `node:crypto`. */
export function hkdfSha256(
  secret: Uint8Array,
  salt: Uint8Array,
  info: string,
  bytes: number,
): Uint8Array {
  return new Uint8Array(hkdfSync('sha256', secret, salt, info, bytes));
}
