/**
 * A host's on-disk cache of received pages, keyed by fingerprint. Entries outlive migrations, links
 * and agents. Entries are lost or corrupted at random.
 */
import type { ContentCacheCounters } from '../../../src/ports/content-cache.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import type { SimHost } from '../../world/world.ts';
import { fingerprintOf, wordsOf } from './fingerprint.ts';

/** Fewer pages than two guests have, so that eviction happens. */
const PAGES_MAX = 96;
const LOST_PERMYRIAD = 300;
const ROTTEN_PERMYRIAD = 300;

export class SimContentCache {
  readonly #host: SimHost;
  /** Pages by fingerprint, oldest first. */
  readonly #pages = new Map<number, Uint8Array>();
  readonly #counts = { hits: 0, misses: 0, corruptPages: 0, storedPages: 0, evictedPages: 0 };

  constructor(host: SimHost) {
    this.#host = host;
  }

  /**
   * The cached fingerprints, which a peer learns when a transfer begins. The peer's copy may become
   * stale.
   */
  contents(): Set<number> {
    return new Set(this.#pages.keys());
  }

  counters(): ContentCacheCounters {
    return {
      ...this.#counts,
      pages: this.#pages.size,
      bytes: this.#pages.size * PAGE_BYTES,
      bytesMax: PAGES_MAX * PAGE_BYTES,
      segments: 1,
      savedBytes: this.#counts.hits * PAGE_BYTES,
      damagedSegments: 0,
      writeErrors: 0,
      isFilling: false,
    };
  }

  keep(content: number, bytes: Uint8Array): void {
    if (this.#pages.has(content)) return;
    const [oldest] = this.#pages.keys();
    if (this.#pages.size >= PAGES_MAX && oldest !== undefined) {
      this.#pages.delete(oldest);
      this.#counts.evictedPages += 1;
    }
    this.#pages.set(content, bytes.slice());
    this.#counts.storedPages += 1;
  }

  read(content: number): Uint8Array | null {
    const { world } = this.#host;
    const chance = this.#host.random('cache');
    const bytes = this.#pages.get(content);
    if (bytes === undefined || chance.chance(LOST_PERMYRIAD)) {
      world.sometimes('the cache had lost a content');
      this.#pages.delete(content);
      this.#counts.misses += 1;
      return null;
    }
    if (chance.chance(ROTTEN_PERMYRIAD)) {
      const at = chance.below(bytes.length);
      bytes[at] = (bytes[at] as number) ^ (1 << chance.below(8));
    }
    if (this.isIntact(content, bytes)) {
      this.#counts.hits += 1;
      return bytes;
    }
    this.#counts.misses += 1;
    this.#counts.corruptPages += 1;
    world.sometimes('the cache found a content rotten');
    this.#pages.delete(content);
    return null;
  }

  /** Cached data can be corrupted on disk, so every page is checked before use. */
  isIntact(content: number, bytes: Uint8Array): boolean {
    return fingerprintOf(wordsOf(bytes)) === content;
  }
}
