/**
 * Reads the disks of a running QEMU over NBD, and writes the destination's images. See
 * `native/disk/`.
 */
import type { DigestKey, Digests, PageSet, Region } from '../ports/memory.ts';
import { DwcpError } from '../util/errors.ts';
import { callNative, callNativeAsync, type NativeCallback, untypedAddon } from './addon.ts';
import { type NativeDigestRuns, toDigestRuns } from './digests.ts';
import { digestKeyBytes, type NativeRegion } from './memory.ts';

interface ImageHandle {
  writeRegion(): NativeRegion;
  scan(
    firstPage: number,
    pageCount: number,
    survey: DiskSurvey | null,
    done: NativeCallback<number>,
  ): void;
  digests(firstPage: number, pageCount: number, done: NativeCallback<NativeDigestRuns>): void;
  forgetDigests(done: NativeCallback<void>): void;
  flush(done: NativeCallback<void>): void;
  close(flushes: boolean, done: NativeCallback<void>): void;
}

export interface DiskAddon {
  readonly DiskImage: new (
    sizeBytes: number,
    digestKey: Uint8Array | null,
    ...location: ImageLocation
  ) => ImageHandle;
  readonly DiskContents: new (
    secret: Uint8Array,
    ...side: [pageCount: number] | [image: ImageHandle, timeoutMs: number]
  ) => DiskContentIndex;
  readonly DiskReader: new (
    region: Region,
    socketPath: string,
    exportName: string,
    bitmap: string,
    contents: DiskContentIndex | null,
    secret: Uint8Array | null,
  ) => {
    readAhead(bytesMax: number, done: NativeCallback<number>): void;
    compareWith(survey: DiskSurvey, done: NativeCallback<void>): void;
    next(pages: PageSet, bytesMax: number, done: NativeCallback<number>): void;
    close(): void;
  };
  readonly SharedDisks: new (
    files: readonly SharedDiskFile[],
    side: SharedDisksSideOptions,
  ) => SharedDisks;
  createSparseRegion(pageCount: number): NativeRegion;
  dropPages(region: Region, pages: PageSet, done: NativeCallback<void>): void;
  readWholeFile(fd: number, done: NativeCallback<Buffer>): void;
  allocateFile(path: string, offset: number, length: number, done: NativeCallback<void>): void;
  syncPaths(paths: readonly string[], done: NativeCallback<void>): void;
  hashBytes(bytes: Uint8Array, done: NativeCallback<Buffer>): void;
  acceptFile(
    from: string,
    to: string,
    fileBytes: number,
    hashedBytes: number,
    sha256: Buffer,
    done: NativeCallback<boolean>,
  ): void;
}

const addon = untypedAddon as DiskAddon;

/**
 * The hashes of the blocks that a destination image already has, so that equal blocks need not be
 * sent: `PAGE_HASH_BYTES` for each page, keyed by the secret.
 */
export interface DiskSurvey {
  readonly secret: Uint8Array;
  readonly hashes: Region;
  /** The pages of `hashes` that are not zeros. */
  readonly filled: PageSet;
}

/**
 * An index by which a page can be sent as a reference to an equal block of a disk; for
 * `BulkLink.shareDisk`.
 */
export interface DiskContentIndex {
  /** Whether a read of the destination's image has been under way for longer than its timeout. */
  isStuck(): boolean;
  close(): void;
}

/**
 * Either the descriptor of a raw image, which is duplicated, or the NBD export of an image in any
 * format.
 */
export type ImageLocation =
  | readonly [fd: number]
  | readonly [socketPath: string, exportName: string];

/**
 * A disk image, addressed by the offsets that the guest sees. Once a call has rejected with
 * `ERR_DWCP_STORAGE`, every later call does too.
 */
export class DiskImage {
  readonly #handle: ImageHandle;

  constructor(sizeBytes: number, digestKey: DigestKey | undefined, ...location: ImageLocation) {
    this.#handle = callNative(
      () => new addon.DiskImage(sizeBytes, digestKeyBytes(digestKey), ...location),
    );
  }

  /**
   * The region into which a transfer writes the image's blocks. A full disk fails that transfer.
   */
  writeRegion(): NativeRegion {
    return this.#handle.writeRegion();
  }

  /**
   * Returns the index through which the destination finds a referenced block in this image. It is
   * the counterpart of the source's {@link createDiskContentIndex}. A page that is not read within
   * `timeoutMs` is sent in full.
   */
  createContentIndex(secret: Uint8Array, timeoutMs: number): DiskContentIndex {
    return new addon.DiskContents(secret, this.#handle, timeoutMs);
  }

  /**
   * Reads pages of the image to compute their {@link digests}, and skips its holes. No transfer may
   * write meanwhile. Resolves with the number of pages done: it stops after about 32 MiB of data, at
   * the end of a page of hashes. With `survey`, each page's hash is also stored there.
   */
  scan(firstPage: number, pageCount: number, survey: DiskSurvey | null = null): Promise<number> {
    return callStorageAsync((done) => this.#handle.scan(firstPage, pageCount, survey, done));
  }

  /**
   * The digests of pages as they were last scanned or written. Any other page counts as zeros. Ends
   * early after about 32 MiB of data. This also works after `close`.
   */
  async digests(firstPage: number, pageCount: number): Promise<Digests> {
    return toDigestRuns(
      await callStorageAsync((done) => this.#handle.digests(firstPage, pageCount, done)),
    );
  }

  /** Frees the memory of the digests. */
  forgetDigests(): Promise<void> {
    return callStorageAsync((done) => this.#handle.forgetDigests(done));
  }

  flush(): Promise<void> {
    return callStorageAsync((done) => this.#handle.flush(done));
  }

  /** Closes the image. Once the promise has settled, even by rejecting, nothing writes to it. */
  close({ flushes }: { readonly flushes: boolean }): Promise<void> {
    return callStorageAsync((done) => this.#handle.close(flushes, done));
  }
}

/**
 * Creates an empty index from a page's content to its position on a disk. A disk reader fills it.
 */
export function createDiskContentIndex(secret: Uint8Array, pageCount: number): DiskContentIndex {
  return new addon.DiskContents(secret, pageCount);
}

export interface SharedDiskFile {
  readonly path: string;
  readonly secret: Uint8Array;
}

/** Disks that both hosts can read; see `SharedStorage`. */
export interface SharedDisks {
  /** At the source: the memory that decides which parts of the disks are indexed. */
  follow(memory: Region): void;
  allow(paths: readonly string[]): void;
  close(): void;
}

/** The source's side, or the destination's. */
export type SharedDisksSideOptions =
  | { readonly indexBytesMax: number }
  | { readonly timeoutMs: number };

/** Opens no file yet. */
export function openSharedDisks(
  files: readonly SharedDiskFile[],
  side: SharedDisksSideOptions,
): SharedDisks {
  return new addon.SharedDisks(files, side);
}

/** Selects the disk pages to read. By default, all pages that are not zero are selected. */
export interface DiskPageSelection {
  /** Selects the pages that this dirty bitmap of QEMU's NBD export marks. */
  readonly bitmap?: string;
  /** An index to which every page that is read is added, whether selected or not. */
  readonly contents?: DiskContentIndex;
  /** The secret of the survey with which the pass will be compared. */
  readonly secret?: Uint8Array;
}

export interface DiskReaderOptions extends DiskPageSelection {
  /**
   * The buffer that the disk is read into: sparse memory with one page for each page of the disk.
   */
  readonly region: Region;
  readonly socketPath: string;
  readonly exportName: string;
}

/** One pass over a disk. */
export interface NativeDiskReader {
  /**
   * Indexes more of the disk while its survey is still to come, and resolves like `next`. With a
   * secret it hashes too, so that `next` reads only what differs. A dirty bitmap must then already
   * record the guest's writes.
   */
  readAhead(bytesMax: number): Promise<number>;
  /** Selects the pages whose hashes differ from the destination's, which are freed as they are used. */
  compareWith(survey: DiskSurvey): Promise<void>;
  /**
   * Reads the next selected pages into the region, and adds them to the set. Resolves with the
   * number of bytes scanned, which is below `bytesMax` at the end of the disk. One call at a time;
   * a closed reader rejects.
   */
  next(pages: PageSet, bytesMax: number): Promise<number>;
  close(): void;
}

export function openDiskReader(options: DiskReaderOptions): NativeDiskReader {
  const { region, socketPath, exportName, bitmap = '', contents = null, secret = null } = options;
  const reader = new addon.DiskReader(region, socketPath, exportName, bitmap, contents, secret);
  return {
    readAhead: (bytesMax) => callStorageAsync((done) => reader.readAhead(bytesMax, done)),
    compareWith: (survey) => callStorageAsync((done) => reader.compareWith(survey, done)),
    next: (pages, bytesMax) => callStorageAsync((done) => reader.next(pages, bytesMax, done)),
    close: () => reader.close(),
  };
}

/** Creates a region that uses memory only for the pages that are written. */
export function createSparseRegion(pageCount: number): NativeRegion {
  return callNative(() => addon.createSparseRegion(pageCount));
}

/** Frees the memory of these pages. The set must not change meanwhile. */
export function dropPages(region: Region, pages: PageSet): Promise<void> {
  return callStorageAsync((done) => addon.dropPages(region, pages, done));
}

/** All reads are one job of one thread, whereas `node:fs` would return to the event loop after each. */
export function readWholeFile(fd: number): Promise<Buffer> {
  return callStorageAsync((done) => addon.readWholeFile(fd, done));
}

/** Calls fsync on files or directories. They share one commit of the file system's journal. */
export function syncPaths(paths: readonly string[]): Promise<void> {
  return callStorageAsync((done) => addon.syncPaths(paths, done));
}

/** The SHA-256 of `bytes`, from another thread. Web Crypto would copy them first. */
export function hashBytes(bytes: Uint8Array): Promise<Buffer> {
  return callNativeAsync((done) => addon.hashBytes(bytes, done));
}

export interface ExpectedFile {
  readonly fileBytes: number;
  /** The SHA-256 of the first `hashedBytes`. */
  readonly sha256: Buffer;
  readonly hashedBytes: number;
}

/**
 * Sets a file's length. If it then matches its hash, syncs it, renames it and resolves with true.
 * That is one job of one thread, whereas `node:fs` would return to the event loop after each step.
 */
export function acceptFile(from: string, to: string, expected: ExpectedFile): Promise<boolean> {
  const { fileBytes, hashedBytes, sha256 } = expected;
  return callStorageAsync((done) =>
    addon.acceptFile(from, to, fileBytes, hashedBytes, sha256, done),
  );
}

/** Calls fallocate, which reserves blocks without writing them. Creates a missing file. */
export function allocateFile(path: string, offset: number, length: number): Promise<void> {
  return callStorageAsync((done) => addon.allocateFile(path, offset, length, done));
}

function callStorageAsync<T>(startWork: (done: NativeCallback<T>) => void): Promise<T> {
  return callNativeAsync(startWork, (cause) => {
    const { message, errno = 'EIO' } = cause;
    return new DwcpError('ERR_DWCP_STORAGE', message, { cause, errno });
  });
}
