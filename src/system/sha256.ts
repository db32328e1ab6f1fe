import { createHash } from 'node:crypto';

/** The SHA-256 hash of `data`, in lower-case hex. */
export function sha256Hex(data: Uint8Array): string {
  return createHash('sha256').update(data).digest('hex');
}
