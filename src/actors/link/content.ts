/**
 * The handshake feature by which a host advertises its cache of page contents. A link uses the
 * cache only if both hosts have one.
 */
import type { BulkTransport } from '../../ports/transport.ts';

export const CONTENT_CACHE = 'content-cache';

export function contentFeatures(bulk: BulkTransport): readonly string[] {
  return bulk.contentCache() === null ? [] : [CONTENT_CACHE];
}
