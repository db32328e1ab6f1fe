/**
 * Hashes snapshots and backups without holding up heartbeats. `done` is called at once for small
 * data, and later for large data.
 */

import { concatBytes } from '../../util/concat-bytes.ts';
import type { SnapshotHasher } from './application.ts';

export interface HashedData {
  readonly data: Uint8Array;
  readonly digest: string;
}

const SYNC_HASH_BYTES_MAX = 2 ** 20;

export function hashParts(
  digest: SnapshotHasher,
  parts: readonly Uint8Array[],
  done: (digest: string) => void,
): void {
  if (digest.hashIncrementally && totalByteLength(parts) > SYNC_HASH_BYTES_MAX)
    digest.hashIncrementally(parts, null, done);
  else done(digest(parts.length === 1 && parts[0] ? parts[0] : concatBytes(parts)));
}

export function joinAndHash(
  digest: SnapshotHasher,
  parts: readonly Uint8Array[],
  done: (hashed: HashedData) => void,
): void {
  const sizeBytes = totalByteLength(parts);
  if (digest.hashIncrementally && sizeBytes > SYNC_HASH_BYTES_MAX) {
    const data = new Uint8Array(sizeBytes);
    return digest.hashIncrementally(parts, data, (sum) => done({ data, digest: sum }));
  }
  const data = concatBytes(parts);
  done({ data, digest: digest(data) });
}

function totalByteLength(parts: readonly Uint8Array[]): number {
  return parts.reduce((sum, { length }) => sum + length, 0);
}
