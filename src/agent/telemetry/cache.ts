/** Metrics about the content cache. */
import type { Registry } from 'prom-client';
import type { DwcpNode } from '../../api/node.ts';
import type { ContentCacheCounters } from '../../api.ts';
import { counter, gauge } from './scraped.ts';

/** An agent without a cache has none of these series. */
export function addCacheSeries(registry: Registry, node: DwcpNode): void {
  if (node.contentCache() === null) return;
  const addCacheGauge = (
    name: string,
    help: string,
    value: (cache: ContentCacheCounters) => number,
  ) =>
    gauge(registry, name, help, [], (series) => {
      const cache = node.contentCache();
      if (cache !== null) series.set(value(cache));
    });
  const addCacheCounter = (
    name: string,
    help: string,
    total: (cache: ContentCacheCounters) => number,
  ) =>
    counter(registry, name, help, [], (series) => {
      const cache = node.contentCache();
      if (cache !== null) series.inc(total(cache));
    });
  addCacheGauge('dwcp_content_cache_pages', 'Pages in the content cache.', (cache) => cache.pages);
  addCacheGauge('dwcp_content_cache_bytes', 'Size of the cache on disk.', (cache) => cache.bytes);
  addCacheGauge(
    'dwcp_content_cache_max_bytes',
    'Size limit of the cache.',
    (cache) => cache.bytesMax,
  );
  addCacheCounter(
    'dwcp_content_cache_hits_total',
    'Pages found in the cache.',
    (cache) => cache.hits,
  );
  addCacheCounter(
    'dwcp_content_cache_misses_total',
    'Pages not found in the cache.',
    (cache) => cache.misses,
  );
  addCacheCounter(
    'dwcp_content_cache_saved_bytes_total',
    'Uncompressed bytes that cache hits saved.',
    (cache) => cache.savedBytes,
  );
  addCacheCounter(
    'dwcp_content_cache_corrupt_pages_total',
    'Cached pages found corrupt and sent again.',
    (cache) => cache.corruptPages,
  );
  addCacheCounter(
    'dwcp_content_cache_evicted_pages_total',
    'Pages evicted from the cache.',
    (cache) => cache.evictedPages,
  );
  addCacheCounter(
    'dwcp_content_cache_write_errors_total',
    'Pages that could not be written to the cache.',
    (cache) => cache.writeErrors,
  );
}
