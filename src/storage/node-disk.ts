/**
 * The production implementation of `Disk`: a directory, accessed through fs callbacks on
 * descriptors that stay open. One operation runs at a time, so they complete in call order.
 *
 * A write that is immediately followed by its sync becomes one call on an `O_DSYNC` descriptor.
 * That saves a trip through the thread pool, which is half the time of a small commit. `O_DSYNC`
 * syncs only the written bytes, so this applies only to files with no other unsynced changes.
 */
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { callbackify, promisify } from 'node:util';
import type { Disk, DiskFile } from '../ports/disk.ts';
import { assert } from '../util/assert.ts';
import { type Completion, DwcpError, failed, succeeded } from '../util/errors.ts';
import { canRetry, type DiskReserve } from './disk-reserve.ts';
import {
  type FsCallback,
  listDirectory,
  makeDirectory,
  readFully,
  syncDirectory,
  writeFully,
} from './fs-calls.ts';
import { errnoOf, storageError } from './storage-error.ts';

const FILE_NAME_PATTERN =
  /^(?!\.{1,2}(?:\/|$))[A-Za-z0-9._~-]+(?:\/(?!\.{1,2}$)[^/\p{Cc}\p{Cs}]+)?$/u;
const OPEN_FILES_MAX = 64;
/**
 * A read longer than this first checks the file's size, to avoid allocating a large buffer for
 * bytes that do not exist.
 */
const READ_WITHOUT_STAT_BYTES_MAX = 64 * 1024;

/** A queued write, with which the next `fdatasync` of the same file may be merged. */
interface QueuedWrite {
  readonly name: string;
  mergedSyncCallback: Completion<void> | null;
}

export interface NodeDiskOptions {
  /** The most descriptors kept open while idle. The least recently used closes first. */
  readonly openFilesMax?: number;
  /** Lets operations succeed on a full file system. */
  readonly reserve?: DiskReserve | undefined;
}

export class NodeDisk implements Disk {
  readonly #root: string;
  readonly #openFilesMax: number;
  readonly #reserve: DiskReserve | undefined;
  /** Open descriptors, least recently used first. */
  readonly #openDescriptors = new Map<string, number>();
  /** Second descriptors for the same files, opened with `O_DSYNC`. */
  readonly #dsyncDescriptors = new Map<string, number>();
  /** Files that this process has synced since their last change. */
  readonly #syncedFiles = new Set<string>();
  /** Directories whose names changed since they were last synced. */
  readonly #changedDirectories = new Set<string>();
  readonly #queue: ((next: () => void) => void)[] = [];
  /** The last queued operation, if that is a write. */
  #mergeableWrite: QueuedWrite | null = null;
  #isBusy = false;
  #isClosed = false;

  /** `root` and its parents are made when something is first written. */
  constructor(root: string, { openFilesMax = OPEN_FILES_MAX, reserve }: NodeDiskOptions = {}) {
    this.#root = root;
    this.#openFilesMax = openFilesMax;
    this.#reserve = reserve;
  }

  readAt(name: string, offset: number, length: number, done: Completion<Uint8Array>): void {
    this.#enqueue<Uint8Array>(name, done, (answer) => {
      this.#withDescriptor(name, fs.constants.O_RDWR, (error, fd) => {
        if (error !== null && errnoOf(error) === 'ENOENT') return answer(null, new Uint8Array());
        if (error !== null) return answer(error, new Uint8Array());
        if (length <= READ_WITHOUT_STAT_BYTES_MAX) return readFully(fd, offset, length, answer);
        fs.fstat(fd, (failure, stats) => {
          if (failure) return answer(failure, new Uint8Array());
          readFully(fd, offset, Math.max(0, Math.min(length, stats.size - offset)), answer);
        });
      });
    });
  }

  writeAt(name: string, offset: number, bytes: Uint8Array, done: Completion<void>): void {
    const queuedWrite: QueuedWrite = { name, mergedSyncCallback: null };
    const finish: Completion<void> = (outcome) => {
      done(outcome);
      queuedWrite.mergedSyncCallback?.(outcome);
    };
    this.#enqueue<void>(name, finish, (answer) => {
      if (this.#mergeableWrite === queuedWrite) this.#mergeableWrite = null;
      if (queuedWrite.mergedSyncCallback === null) return this.#write(name, offset, bytes, answer);
      if (this.#syncedFiles.has(name)) return this.#writeDurably(name, offset, bytes, answer);
      this.#write(name, offset, bytes, (error) => {
        if (error !== null) return answer(error);
        this.#sync(name, answer);
      });
    });
    this.#mergeableWrite = queuedWrite;
  }

  truncate(name: string, length: number, done: Completion<void>): void {
    this.#enqueue<void>(name, done, (answer) => {
      // Every record begins as a new, empty file. This makes it in one trip instead of three.
      if (length === 0 && !this.#openDescriptors.has(name)) {
        this.#syncedFiles.delete(name);
        return this.#create(name, fs.constants.O_TRUNC, (error) => answer(error));
      }
      this.#openForWrite(name, (error, fd) => {
        if (error !== null) return answer(error);
        this.#syncedFiles.delete(name);
        fs.ftruncate(fd, length, answer);
      });
    });
  }

  fdatasync(name: string, done: Completion<void>): void {
    const write = this.#mergeableWrite;
    if (write?.name === name) {
      write.mergedSyncCallback = done;
      this.#mergeableWrite = null;
    } else this.#enqueue<void>(name, done, (answer) => this.#sync(name, answer));
  }

  rename(from: string, to: string, done: Completion<void>): void {
    assertValidFileName(from);
    this.#enqueue<void>(to, done, (answer) => {
      const rename = (then: FsCallback<void>): void =>
        fs.rename(this.#path(from), this.#path(to), then as fs.NoParamCallback);
      this.#withParentDirectory(to, rename, (error) => {
        if (error !== null) return answer(error);
        this.#changedDirectories.add(dirname(from)).add(dirname(to));
        const fd = this.#openDescriptors.get(from);
        this.#openDescriptors.delete(from);
        this.#closeDescriptorsOf(from, () => {
          this.#closeDescriptorsOf(to, () => {
            if (fd !== undefined) this.#openDescriptors.set(to, fd);
            answer(null);
          });
        });
      });
    });
  }

  remove(name: string, done: Completion<void>): void {
    this.#enqueue<void>(name, done, (answer) => {
      this.#closeDescriptorsOf(name, () => {
        fs.unlink(this.#path(name), (error) => {
          if (error !== null && errnoOf(error) !== 'ENOENT') return answer(error);
          if (error === null) this.#changedDirectories.add(dirname(name));
          answer(null);
        });
      });
    });
  }

  syncDir(done: Completion<void>): void {
    this.#enqueue<void>(null, done, (answer) => {
      // This follows the removal or replacement of a file, whose space is free now.
      this.#reserve?.refill();
      const directories = [...this.#changedDirectories];
      const next = (): void => {
        const directory = directories.pop();
        if (directory === undefined) return answer(null);
        syncDirectory(join(this.#root, directory), (error) => {
          if (error !== null) return answer(error);
          this.#changedDirectories.delete(directory);
          next();
        });
      };
      next();
    });
  }

  list(prefix: string, done: Completion<readonly DiskFile[]>): void {
    const directory = prefix.includes('/') ? prefix.slice(0, prefix.indexOf('/')) : null;
    this.#enqueue<readonly DiskFile[]>(null, done, (answer) => {
      const found: DiskFile[] = [];
      const directories = directory === null ? ['.'] : [directory];
      const next = (): void => {
        const at = directories.shift();
        if (at === undefined) return answer(null, found.sort(byName));
        listDirectory(this.#root, at, (error, files, subdirectories) => {
          if (error !== null) return answer(error, []);
          for (const file of files) if (file.name.startsWith(prefix)) found.push(file);
          // Have the next `syncDir` sync this directory, because an earlier process may have
          // created these files and been killed before it synced the directory.
          if (files.length > 0) this.#changedDirectories.add(at);
          if (at === '.') directories.push(...subdirectories);
          next();
        });
      };
      next();
    });
  }

  /** Closes every descriptor after the queued operations. Later calls get `ERR_DWCP_CLOSED`. */
  close(done: Completion<void>): void {
    this.#enqueue<void>(null, done, (answer) => {
      this.#isClosed = true;
      const next = (): void => {
        const [name] =
          this.#openDescriptors.size > 0
            ? this.#openDescriptors.keys()
            : this.#dsyncDescriptors.keys();
        if (name === undefined) return answer(null);
        this.#closeDescriptorsOf(name, next);
      };
      next();
    });
  }

  // -------------------------------------------------------------------------------------------------

  #path(name: string): string {
    return join(this.#root, name);
  }

  #write(
    name: string,
    offset: number,
    bytes: Uint8Array,
    answer: (error: Error | null) => void,
  ): void {
    this.#openForWrite(name, (error, fd) => {
      if (error !== null) return answer(error);
      this.#syncedFiles.delete(name);
      writeFully(fd, offset, bytes, 0, answer);
    });
  }

  #sync(name: string, answer: (error: Error | null) => void): void {
    this.#withDescriptor(name, fs.constants.O_RDWR, (error, fd) => {
      if (error !== null) return answer(errnoOf(error) === 'ENOENT' ? null : error);
      this.#syncedFiles.delete(name);
      fs.fdatasync(fd, (failure) => {
        if (failure === null) this.#syncedFiles.add(name);
        answer(failure);
      });
    });
  }

  #writeDurably(
    name: string,
    offset: number,
    bytes: Uint8Array,
    answer: (error: Error | null) => void,
  ): void {
    const finish = (error: Error | null): void => {
      if (error !== null) this.#syncedFiles.delete(name);
      answer(error);
    };
    const cachedFd = this.#dsyncDescriptors.get(name);
    if (cachedFd !== undefined) return writeFully(cachedFd, offset, bytes, 0, finish);
    fs.open(this.#path(name), fs.constants.O_RDWR | fs.constants.O_DSYNC, (error, fd) => {
      if (error) return finish(error);
      this.#dsyncDescriptors.set(name, fd);
      writeFully(fd, offset, bytes, 0, finish);
    });
  }

  #openForWrite(name: string, answer: FsCallback<number>): void {
    this.#withDescriptor(name, fs.constants.O_RDWR, (firstError, found) => {
      if (firstError === null || errnoOf(firstError) !== 'ENOENT') return answer(firstError, found);
      this.#create(name, 0, answer);
    });
  }

  #create(name: string, flags: number, answer: FsCallback<number>): void {
    const create = (then: FsCallback<number>): void =>
      this.#withDescriptor(name, fs.constants.O_RDWR | fs.constants.O_CREAT | flags, then);
    this.#withParentDirectory(name, create, (error, fd) => {
      if (error === null) this.#changedDirectories.add(dirname(name));
      answer(error, fd);
    });
  }

  #getCachedFdAndMarkUsed(name: string): number | null {
    const fd = this.#openDescriptors.get(name);
    if (fd === undefined) return null;
    this.#openDescriptors.delete(name);
    this.#openDescriptors.set(name, fd);
    return fd;
  }

  #withDescriptor(name: string, flags: number, answer: FsCallback<number>): void {
    const cachedFd = this.#getCachedFdAndMarkUsed(name);
    if (cachedFd !== null) return answer(null, cachedFd);
    fs.open(this.#path(name), flags, 0o600, (error, fd) => {
      if (error) return answer(error, -1);
      this.#openDescriptors.set(name, fd);
      answer(null, fd);
    });
  }

  #closeExcessDescriptors(then: () => void): void {
    // The next operation usually continues with the same file, and a paused VM may be waiting for it.
    const openFilesMax = Math.max(this.#openFilesMax, this.#queue.length > 0 ? 1 : 0);
    const isFull = this.#openDescriptors.size + this.#dsyncDescriptors.size > openFilesMax;
    const [oldest] =
      this.#openDescriptors.size > 0 ? this.#openDescriptors.keys() : this.#dsyncDescriptors.keys();
    if (oldest === undefined || !isFull) return then();
    this.#closeDescriptorsOf(oldest, () => this.#closeExcessDescriptors(then));
  }

  #closeDescriptorsOf(name: string, then: () => void): void {
    this.#syncedFiles.delete(name);
    const descriptors = this.#openDescriptors.has(name)
      ? this.#openDescriptors
      : this.#dsyncDescriptors;
    const fd = descriptors.get(name);
    if (fd === undefined) return then();
    descriptors.delete(name);
    // An error of `close` is ignored: the descriptor is gone, and durable data was synced before.
    fs.close(fd, () => this.#closeDescriptorsOf(name, then));
  }

  /** Runs `work`, and again if the directory of `name` had to be made first. */
  #withParentDirectory<T>(
    name: string,
    work: (answer: FsCallback<T>) => void,
    answer: FsCallback<T>,
  ): void {
    const directory = dirname(name);
    work((firstError, value) => {
      if (firstError === null || errnoOf(firstError) !== 'ENOENT') return answer(firstError, value);
      makeDirectory(join(this.#root, directory), (error, wasCreated) => {
        if (error) return answer(error, value);
        if (wasCreated && directory !== '.') this.#changedDirectories.add('.');
        work(answer);
      });
    });
  }

  #enqueue<T>(
    name: string | null,
    done: Completion<T>,
    work: (answer: (error: Error | null, ...value: T extends void ? [] : [T]) => void) => void,
  ): void {
    if (name !== null) assertValidFileName(name);
    this.#mergeableWrite = null;
    this.#queue.push((next) => {
      if (this.#isClosed) {
        done(
          failed(
            new DwcpError('ERR_DWCP_CLOSED', 'the agent has already closed its data directory', {
              hint: 'This is expected while the agent stops. Otherwise restart the agent.',
            }),
          ),
        );
        return next();
      }
      const finish = (error: Error | null, value?: unknown): void => {
        done(error === null ? succeeded(value as T) : failed(storageError(this.#root, error)));
        this.#closeExcessDescriptors(next);
      };
      work((error, ...value) => {
        const reserve = this.#reserve;
        if (reserve === undefined || !canRetry(error)) return finish(error, value[0]);
        callbackify(() => reserve.retry(error, promisify(work as (answer: typeof finish) => void)))(
          finish,
        );
      });
    });
    if (this.#isBusy) return;
    this.#isBusy = true;
    process.nextTick(this.#runNextOperation);
  }

  readonly #runNextOperation = (): void => {
    const work = this.#queue.shift();
    if (work === undefined) this.#isBusy = false;
    else work(this.#runNextOperation);
  };
}

function assertValidFileName(name: string): void {
  assert(FILE_NAME_PATTERN.test(name), `"${name}" is not the name of a file of a disk`);
}

function byName(a: DiskFile, b: DiskFile): number {
  return a.name < b.name ? -1 : 1;
}
