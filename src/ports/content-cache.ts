/**
 * A host's cache of pages from migrated VMs, so that peers need not send a cached page again for
 * any VM. Pages are looked up by a hash that is keyed per tenant. Only native threads use the
 * cache.
 */

export interface ContentCacheOptions {
  /** A directory for the cache alone, created if missing. One process may use it at a time. */
  readonly dir: string;
  /** The bound on all cache files together, at least 1 MiB. The least used pages are evicted. */
  readonly maxBytes: number;
  /**
   * A file of at least 32 bytes that only its owner may read. All hosts of a tenant need the same
   * secret, or their hashes never match. The secret never leaves the host.
   */
  readonly secretFile: string;
}

/** The size and hit counts of this host's cache of pages. */
export interface ContentCacheCounters {
  readonly pages: number;
  /** The total size of the cache files. */
  readonly bytes: number;
  readonly bytesMax: number;
  readonly segments: number;
  /**
   * Pages that a peer referenced by hash and that were in the cache; `misses` counts the others.
   */
  readonly hits: number;
  readonly misses: number;
  /** Bytes that peers did not have to send, minus the size of the hashes, before compression. */
  readonly savedBytes: number;
  /** Misses in which the stored page did not match its hash. */
  readonly corruptPages: number;
  /** Pages stored since the start. */
  readonly storedPages: number;
  readonly evictedPages: number;
  /** Unreadable files that were removed. */
  readonly damagedSegments: number;
  readonly writeErrors: number;
  /** True while the pages of migrated VMs are being added to the cache. */
  readonly isFilling: boolean;
}
