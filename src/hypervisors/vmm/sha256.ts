import { webcrypto } from 'node:crypto';

/** Hashes on another thread, whereas `createHash` would hold the event loop. */
export async function sha256(bytes: Buffer): Promise<Buffer> {
  return Buffer.from(await webcrypto.subtle.digest('SHA-256', bytes));
}
