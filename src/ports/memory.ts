/**
 * An opaque handle to guest memory. The bytes stay in native memory, or in the simulator's model;
 * JavaScript cannot read a guest's pages through it.
 */
export interface Region {
  readonly sizeBytes: number;
  readonly pageBytes: number;
  /** Releases the mapping. Calling it again does nothing. */
  close(): void;
}

/** A set of page indices of one region. */
export interface PageSet {
  readonly pageCount: number;
  /** How many pages are in the set. */
  size(): number;
  addAll(): void;
  clear(): void;
  /** Adds all pages of `other`, a set of the same region. */
  include(other: PageSet): void;
  exclude(other: PageSet): void;
}

/** The mechanism that finds dirty pages, as the tracker reports it. */
export type DirtyTrackingBackend = KernelTracking | 'rehash';

/** The back-ends that need kernel support. */
export type KernelTracking = 'pagemap-scan' | 'soft-dirty';

export interface DirtyTracker {
  readonly backend: DirtyTrackingBackend;
  /**
   * Atomically adds every page written since the last scan to `into` and write-protects it again.
   * The first scan returns every page. Throws `ERR_DWCP_NATIVE` when the tracked process is gone.
   */
  scan(into: PageSet): DirtyScan;
  /**
   * Starts to track the next slice of the memory, and adds its pages to `into`; adds nothing once
   * all slices are tracked. A later scan returns these pages only if they were written.
   */
  readonly trackNextSlice?: (into: PageSet) => void;
  /**
   * Ends tracking, but leaves it to `close` to lift the write protection. That takes 3 ms for each
   * GiB, used or not, and no time once the process is gone.
   */
  readonly stop?: () => void;
  close(): void;
}

export interface DirtyScan {
  readonly dirtyPages: number;
  readonly elapsedUs: number;
}

/**
 * The secret key, in hex, with which both hosts of a migration digest its pages; see
 * `native/memory/page_digester.h`. Null selects CRC32C, the only digest that older releases
 * support.
 */
export type DigestKey = string | null;
export const DIGEST_KEY_BYTES = 16;

export const PAGE_DIGEST_BYTES = 8;

/** Consecutive pages, at least one. */
export interface DigestRun {
  readonly pageCount: number;
  /** A digest for each page, or one that all of them have, as in a hole. */
  readonly bytes: Uint8Array;
}

/** The digests of a range of pages. See `protocols/migration/digest-runs.ts`. */
export type Digests = readonly DigestRun[];

/** Reads recorded digests. A page that has none gets a digest of all ones. */
export type DigestTable = (firstPage: number, pageCount: number) => Digests;

/** The sizes of the keyed page hash by which two hosts find equal pages, and of its key. */
export const PAGE_HASH_BYTES = 16;
export const PAGE_HASH_KEY_BYTES = 16;
