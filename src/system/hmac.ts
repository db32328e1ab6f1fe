import { createHmac } from 'node:crypto';

/** HMAC-SHA-256, passed in to the protocol state machines, which may not import `node:crypto`. */
export function hmacSha256(key: Uint8Array, data: Uint8Array): Uint8Array {
  return new Uint8Array(createHmac('sha256', key).update(data).digest());
}
