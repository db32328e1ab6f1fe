/**
 * The only way to a VM's files: its disks, discs, logs, sockets and TPM state, and the links to
 * them in `/proc/PID/fd`. If their storage hangs, a call fails with an error that names the path,
 * and for which `isHang` holds.
 */

import { type OpenFile, StorageCalls, type StorageLimits } from './calls.ts';
import { isHang, nullIfAbsentOrDenied } from './failed-reads.ts';
import * as operations from './operations.ts';

export type { OpenFile } from './calls.ts';
export { isHang } from './failed-reads.ts';
export type { FileStatus } from './file-status.ts';

type Operations = typeof operations;
type ResultOf<F> = F extends (...args: never[]) => operations.Operation<infer T> ? T : never;

export type Storage = {
  [Name in keyof Operations]: (
    ...args: Parameters<Operations[Name]>
  ) => Promise<ResultOf<Operations[Name]>>;
};

export function openStorage(limits: StorageLimits): Storage {
  const calls = new StorageCalls(limits);
  const all = Object.entries<(...args: never[]) => AnyOperation>(operations);
  const entries = all.map(([name, begin]) => [
    name,
    (...args: never[]) => run(calls, begin(...args)),
  ]);
  return Object.fromEntries(entries);
}

export const storage: Storage = openStorage({ answerMs: 10_000, bulkMs: 600_000 });

export async function withFile<T>(
  path: string,
  flags: number,
  work: (file: OpenFile) => Promise<T>,
): Promise<T> {
  const file = await storage.open(path, flags);
  return work(file).finally(() => storage.close(file));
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

type AnyOperation = operations.Operation<unknown>;

async function run(calls: StorageCalls, operation: AnyOperation): Promise<unknown> {
  let step = operation.next();
  while (!step.done) {
    step = await calls.run(step.value).then(
      (answer) => operation.next(answer),
      (error) => operation.throw(error),
    );
  }
  return step.value;
}
