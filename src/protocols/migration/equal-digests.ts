/**
 * Encodes a block of identical digests as one digest and a count. Otherwise the holes of a thin
 * disk would cost 2 MiB of digests per GiB.
 */
import { PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { DIGEST_BLOCK_PAGES } from './types.ts';

export function foldDigests(digests: Uint8Array): { digests: Uint8Array; equalPages?: number } {
  for (let at = PAGE_DIGEST_BYTES; at < digests.length; at += 1) {
    if (digests[at] !== digests[at - PAGE_DIGEST_BYTES]) return { digests };
  }
  return {
    digests: digests.subarray(0, PAGE_DIGEST_BYTES),
    equalPages: digests.length / PAGE_DIGEST_BYTES,
  };
}

/** Reverses `foldDigests`. Returns an empty array for malformed input. */
export function unfoldDigests(digests: Uint8Array, equalPages: number): Uint8Array {
  if (equalPages === 0) return digests;
  if (digests.length !== PAGE_DIGEST_BYTES || equalPages > DIGEST_BLOCK_PAGES)
    return new Uint8Array(0);
  const all = new Uint8Array(equalPages * PAGE_DIGEST_BYTES);
  all.set(digests);
  for (let filled = digests.length; filled < all.length; filled *= 2)
    all.copyWithin(filled, 0, filled);
  return all;
}
