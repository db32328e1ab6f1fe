/**
 * A cheap stand-in for the keyed page hash, since no simulated host searches for collisions.
 * Changing any single word changes the fingerprint.
 */
import { pageKernels } from '../../../src/native.ts';
import { assert } from '../../../src/util/assert.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';

/** The largest prime that is a safe integer. */
const PRIME = 2n ** 53n - 111n;

/** Returns a safe integer. */
export function fingerprintOf(words: Uint32Array): number {
  const page = new Uint8Array(words.buffer, words.byteOffset, words.byteLength);
  return Number(pageKernels.crcOfPage(page, false) % PRIME);
}

/** A view of `bytes` as words. Offset and length must be multiples of 4. */
export function wordsOf(bytes: Uint8Array): Uint32Array {
  assert(bytes.byteOffset % 4 === 0 && bytes.length % 4 === 0, 'bytes that are words');
  return new Uint32Array(bytes.buffer, bytes.byteOffset, bytes.length / 4);
}

export const ZERO_CONTENT: number = fingerprintOf(new Uint32Array(PAGE_BYTES / 4));
