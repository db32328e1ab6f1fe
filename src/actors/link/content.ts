/** A handshake feature tells two hosts that both have a content cache. */
import type { BulkTransport } from '../../ports/transport.ts';

export const CONTENT_CACHE = 'content-cache';

export function contentFeatures(bulk: BulkTransport): readonly string[] {
  return bulk.contentCache() === null ? [] : [CONTENT_CACHE];
}
