/**
 * Keeps the log writable on a file system that somebody else fills. `<dataDir>/reserve/` holds one
 * file of allocated space, and empty files that stand for an inode and an open descriptor each.
 *
 * An operation that fails for lack of one of these gets it from the reserve, and runs again. The
 * reserve gives up little more than is needed, and takes free space back at once, such as that of
 * a compacted segment. So a process that keeps writing gets almost none of it.
 */
import { type FileHandle, mkdir, open, rm, stat, statfs, truncate } from 'node:fs/promises';
import { join } from 'node:path';
import { errnoOf } from './storage-error.ts';

/** Allocates blocks for a range of a file without writing them. Creates a missing file. */
export type AllocateFile = (path: string, offset: number, length: number) => Promise<void>;

const MIB = 2 ** 20;
/** Between two compactions the log grows by up to two segments, and has two snapshots. */
const RESERVE_BYTES_MAX = 64 * MIB;
const RESERVE_FRACTION_MAX = 1 / 8;
const SPARE_FILES = 16;
const BLOCK_BYTES = 4096;
const FIRST_RELEASE_BYTES = 64 * 1024;
const CHECK_INTERVAL_MS = 5_000;
/** A file system is at a level if it has less than this free, and less than a tenth. */
const SHORTAGE_LEVELS = [
  { shortage: 'full', bytes: MIB, inodes: 16 },
  { shortage: 'low', bytes: 2048 * MIB, inodes: 10_000 },
] as const;

export class DiskReserve {
  /** As of the last check. Null if the file system has enough free space. */
  shortage: 'low' | 'full' | null = null;
  readonly #dataDir: string;
  readonly #allocate: AllocateFile;
  readonly #spares: FileHandle[] = [];
  /** One task runs at a time, so that a refill never takes what a retry was just given. */
  #lastTask: Promise<unknown> = Promise.resolve();
  #isDepleted = false;
  #timer: NodeJS.Timeout | null = null;

  constructor(dataDir: string, allocate: AllocateFile) {
    this.#dataDir = dataDir;
    this.#allocate = allocate;
  }

  /**
   * Fills the reserve and keeps it filled. Before that, only what an earlier run left is used.
   * Resolves with the reason if this file system cannot have a reserve.
   */
  async start(): Promise<Error | null> {
    this.#timer = setInterval(() => void this.#check(), CHECK_INTERVAL_MS).unref();
    const error = await this.#check();
    return canRetry(error) ? null : error;
  }

  async close(): Promise<void> {
    clearInterval(this.#timer ?? undefined);
    this.#timer = null;
    await this.#enqueue(() => Promise.all(this.#spares.splice(0).map((spare) => spare.close())));
  }

  /** Repeats `work`, which failed with `firstError`, for as long as the reserve can help. */
  retry<T>(firstError: unknown, work: () => Promise<T>): Promise<T> {
    const retried = this.#enqueue(async () => {
      let error = firstError;
      for (let bytes = FIRST_RELEASE_BYTES; await this.#release(error, bytes); bytes *= 2) {
        this.#isDepleted = true;
        try {
          return await work();
        } catch (nextError) {
          error = nextError;
        }
      }
      throw error;
    });
    return retried.finally(() => this.refill());
  }

  /** Call it after freeing space. */
  refill(): void {
    if (this.#isDepleted) void this.#check();
  }

  get #directory(): string {
    return join(this.#dataDir, 'reserve');
  }

  get #spaceFile(): string {
    return join(this.#directory, 'space');
  }

  #spareFile(index: number): string {
    return join(this.#directory, `inode-${index}`);
  }

  #enqueue<T>(task: () => Promise<T>): Promise<T> {
    const result = this.#lastTask.then(task);
    this.#lastTask = result.catch(() => {});
    return result;
  }

  /** Returns false if the reserve has nothing against `error`. */
  async #release(error: unknown, bytes: number): Promise<boolean> {
    if (!canRetry(error)) return false;
    const { code, syscall } = error as NodeJS.ErrnoException;
    const gaveSpare = (syscall === 'open' || syscall === 'mkdir') && (await this.#releaseSpare());
    const sizeBytes = code === 'EMFILE' || code === 'ENFILE' ? 0 : await sizeOf(this.#spaceFile);
    if (sizeBytes === 0) return gaveSpare;
    return truncate(this.#spaceFile, Math.max(0, sizeBytes - bytes)).then(
      () => true,
      () => gaveSpare,
    );
  }

  async #releaseSpare(): Promise<boolean> {
    const openSpare = this.#spares.pop();
    await openSpare?.close();
    for (let index = this.#spares.length; index < SPARE_FILES; index += 1) {
      const wasRemoved = await rm(this.#spareFile(index)).then(
        () => true,
        () => false,
      );
      if (wasRemoved) return true;
    }
    return openSpare !== undefined;
  }

  /** Resolves with what kept the reserve from being filled, if anything. */
  #check(): Promise<Error | null> {
    return this.#enqueue(async () => {
      if (this.#timer === null) return null;
      const errors: Error[] = [];
      for (const step of [this.#refillSpares, this.#refillSpace, this.#measureShortage])
        await step.call(this).catch((error: Error) => errors.push(error));
      this.#isDepleted = errors.length > 0;
      return errors[0] ?? null;
    });
  }

  async #refillSpares(): Promise<void> {
    await mkdir(this.#directory, { mode: 0o700 }).catch((error) => {
      if (errnoOf(error) !== 'EEXIST') throw error;
    });
    while (this.#spares.length < SPARE_FILES)
      this.#spares.push(await open(this.#spareFile(this.#spares.length), 'a', 0o600));
  }

  async #refillSpace(): Promise<void> {
    const { blocks, bfree, bsize } = await statfs(this.#dataDir);
    const targetBytes = Math.min(
      RESERVE_BYTES_MAX,
      Math.floor(blocks * RESERVE_FRACTION_MAX) * bsize,
    );
    // Not all free blocks may be ours to take, so ask for less after each refusal.
    let stepBytes = Math.max(BLOCK_BYTES, bfree * bsize);
    for (;;) {
      const sizeBytes = await sizeOf(this.#spaceFile);
      if (sizeBytes >= targetBytes) return;
      stepBytes = Math.min(stepBytes, targetBytes - sizeBytes);
      await this.#allocate(this.#spaceFile, sizeBytes, stepBytes).catch((error) => {
        if (!canRetry(error) || stepBytes <= BLOCK_BYTES) throw error;
        stepBytes = Math.ceil(stepBytes / 2 / BLOCK_BYTES) * BLOCK_BYTES;
      });
    }
  }

  async #measureShortage(): Promise<void> {
    const { blocks, bavail, bsize, files, ffree } = await statfs(this.#dataDir);
    const level = SHORTAGE_LEVELS.find(
      ({ bytes, inodes }) =>
        bavail < Math.min(bytes / bsize, blocks / 10) || ffree < Math.min(inodes, files / 10),
    );
    this.shortage = level?.shortage ?? null;
  }
}

/** A failed sync is never repeated, because the kernel has already dropped the unwritten pages. */
export function canRetry(error: unknown): boolean {
  const { code, errno, syscall } = (error ?? {}) as Record<string, unknown>;
  const isShortage = /^E(?:NOSPC|DQUOT|[MN]FILE)$/.test(
    `${typeof errno === 'string' ? errno : code}`,
  );
  return isShortage && syscall !== 'fsync' && syscall !== 'fdatasync';
}

function sizeOf(file: string): Promise<number> {
  return stat(file).then(
    ({ size }) => size,
    () => 0,
  );
}
