/** The content cache: pages on disk by their keyed hash. See `native/cache/`. */
import type { ContentCacheCounters } from '../ports/content-cache.ts';
import type { Region } from '../ports/memory.ts';
import { untypedAddon } from './addon.ts';

export interface NativeContentCache {
  /** Stores the region's pages in the background. Returns false if too many regions are queued. */
  keep(region: Region): boolean;
  /** The cache's counters, or null once the cache is closed. */
  counters(): ContentCacheCounters | null;
  /**
   * Closes immediately, keeping the pages stored so far. Links that use the cache keep their
   * reference to it.
   */
  close(): void;
}

export interface CacheAddon {
  readonly ContentCache: new (
    directory: string,
    bytesMax: number,
    secret: Uint8Array,
  ) => NativeContentCache;
  /**
   * For `bench encoding`: times the fingerprinting of `pages` by a sender whose peer announced
   * `peerPages` other cached pages.
   */
  fingerprintSample(pages: Uint8Array, peerPages: number): FingerprintTimings;
}

const addon = untypedAddon as CacheAddon;

/** The result of `fingerprintSample`: CPU times of one thread, each for all pages together. */
export interface FingerprintTimings {
  /** The time to encode the pages without cache lookups: zero scan, copy and digest. */
  readonly rawNs: number;
  readonly fingerprintNs: number;
  /**
   * The time to encode the pages with cache lookups. That adds a cheap fingerprint of each non-zero
   * page, and a strong hash of each page that the peer may have cached.
   */
  readonly bothNs: number;
  readonly strongNs: number;
  readonly checksum: number;
}

export const NativeContentCache = addon.ContentCache;
export const fingerprintSample = addon.fingerprintSample;
