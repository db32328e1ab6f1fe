/**
 * The handshake feature that advertises a content cache. It is used only if both hosts have one.
 */
import type { BulkTransport } from '../../ports/transport.ts';

export const CONTENT_CACHE = 'content-cache';

export function contentFeatures(bulk: BulkTransport): readonly string[] {
  return bulk.contentCache() === null ? [] : [CONTENT_CACHE];
}
