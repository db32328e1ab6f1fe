import type { Completion } from '../util/errors.ts';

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

export interface RamRegion extends Region {
  /**
   * True if a file that backs the RAM was truncated or its file system is full, so that pages read
   * as zeros.
   */
  readonly isLost: boolean;
  /** No page has been touched yet. */
  readonly isEmpty: boolean;
}

/** A set of page indices of one region. */
export interface PageSet {
  readonly pageCount: number;
  /** How many pages are in the set. */
  size(): number;
  /** Its lowest pages, in order. */
  firstPages(countMax: number): readonly number[];
  addRange(firstPage: number, pageCount: number): void;
  addAll(): void;
  clear(): void;
  /** Adds all pages of `other`, a set of the same region. */
  include(other: PageSet): void;
  exclude(other: PageSet): void;
}

/** The mechanism that finds dirty pages, as the tracker reports it. */
export type DirtyTrackingBackend = KernelTrackingBackend | 'rehash';

/** The back-ends that need kernel support. */
export type KernelTrackingBackend = 'pagemap-scan' | 'soft-dirty';

/** Its work is done on other threads, one call at a time. */
export interface DirtyTracker {
  readonly backend: DirtyTrackingBackend;
  /**
   * Atomically adds every page written since the last scan to `into` and write-protects it again.
   * The first scan returns every page. The scan of a paused VM may skip the protection, and a later
   * scan then returns those pages again. Fails with `ERR_DWCP_NATIVE` when the process is gone.
   */
  scan(into: PageSet, vm: 'running' | 'paused', done: Completion<DirtyScan>): void;
  /**
   * Starts to track the next slice of the memory, and adds its pages to `into`. A later scan returns
   * these pages only if they were written. A hole that is skipped costs nothing until it is filled.
   */
  readonly trackNextSlice?: (
    into: PageSet,
    holePolicy: HolePolicy,
    done: Completion<TrackedSlice>,
  ) => void;
  /**
   * Ends tracking, but leaves it to `close` to lift the write protection. That takes 3 ms for each
   * tracked GiB, and no time once the process is gone.
   */
  readonly stop?: () => void;
  close(): void;
}

/** What a running guest has written lately, judged by a sample of its pages. */
export interface WriteSample {
  /** Ever longer times up to now, and at least what their writes would cost on an encoding link. */
  readonly windows: readonly { readonly lengthUs: number; readonly wireBytes: number }[];
  /** The share of the shortest window's cost that is for pages which changed too much for a delta. */
  readonly rewrittenShare: number;
}

/** Each call must complete before the same one is made again. */
export interface RegionWriteWatch {
  /** The first sample has no windows, and later ones reach further and further back. */
  sample(done: Completion<WriteSample>): void;
  /**
   * Moves to `into` those of `pages` that the guest has rewritten since an earlier call. Each call's
   * pages must lie after those of the one before.
   */
  removeHotPages(pages: PageSet, into: PageSet, done: Completion<void>): void;
  close(): void;
}

/** What to do with the pages that were never touched. Reading one allocates it. */
export type HolePolicy = 'skip' | 'read';

export interface TrackedSlice {
  readonly skippedPages: number;
  /** An estimate of the pages that later slices will add. It is 0 exactly after the last slice. */
  readonly pagesLeft: number;
}

export interface DirtyScan {
  readonly dirtyPages: number;
  readonly elapsedUs: number;
}

/**
 * The secret key, in hex, with which both hosts of a migration digest its pages; see
 * `native/memory/page_digester.h`.
 */
export type DigestKey = string;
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

/** Memory of another process. Its pages are numbered through all ranges, in order. */
export interface ProcessMemory {
  readonly pid: number;
  readonly ranges: readonly AddressRange[];
}

export interface AddressRange {
  readonly address: bigint;
  readonly sizeBytes: number;
}
