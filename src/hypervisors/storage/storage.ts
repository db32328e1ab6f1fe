/**
 * The only way to a VM's files: its disks, discs, logs, sockets and TPM state, and the links to
 * them in `/proc/PID/fd`. If their storage hangs, a call fails with an error that names the path,
 * and for which `isHang` holds.
 */

import type { OpenFile } from './calls.ts';
import { isHang, nullIfAbsentOrDenied } from './failed-reads.ts';
import { Storage } from './operations.ts';

export type { OpenFile } from './calls.ts';
export { isHang } from './failed-reads.ts';
export type { FileStatus } from './file-status.ts';

export const storage = new Storage({ answerMs: 10_000, bulkMs: 600_000 });

export function withFile<T>(
  path: string,
  flags: number,
  work: (file: OpenFile) => Promise<T>,
): Promise<T> {
  return storage.withOpen(storage.open(path, flags), work);
}

/** Unlike `exists`, it rejects if the storage reports an error. */
export async function pathExists(path: string): Promise<boolean> {
  return (await storage.stat(path).catch(nullIfAbsentOrDenied)) !== null;
}

/** For a `catch` to which no failure matters, except that the answer is unknown. */
export function nullUnlessHung(error: unknown): null {
  if (isHang(error)) throw error;
  return null;
}

/** Rejects if the storage of one of these paths hangs. They need not exist. */
export async function requireStorageAnswers(paths: readonly string[]): Promise<void> {
  const ask = (path: string): Promise<unknown> =>
    storage.nearestExisting(path).then(storage.statfs).catch(nullUnlessHung);
  await Promise.all([...new Set(paths)].map(ask));
}
