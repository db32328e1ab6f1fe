/**
 * The handshake feature by which a host advertises its cache of page contents. A link uses the
 * cache only if both hosts have one.
 */
import type { BulkTransport } from '../../ports/transport.ts';

export const CONTENT_CACHE_FEATURE = 'content-cache';

export function contentCacheFeatures(bulk: BulkTransport): readonly string[] {
  return bulk.contentCache() === null ? [] : [CONTENT_CACHE_FEATURE];
}
