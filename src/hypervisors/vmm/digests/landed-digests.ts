/** The destination's digests of the pages that it has received. */
import { keyBytes, pageKernels } from '../../../native.ts';
import { type DigestKey, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import { PAGE_BYTES } from '../memory.ts';

/** Returns the digests of a range of received pages, `PAGE_DIGEST_BYTES` bytes for each page. */
export type LandedDigests = (firstPage: number, pageCount: number) => Uint8Array;

/**
 * A sentinel digest. On the destination: the page was never received. On the source: its content
 * does not matter.
 */
export const NEVER = 0xffffffffffffffffn;

export function digestsIn(bytes: Uint8Array): BigUint64Array {
  return new BigUint64Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / PAGE_DIGEST_BYTES);
}

/**
 * Calls `visit` with the index of each digest that `bytes` and `other` disagree on. It compares
 * halves, because reading a `bigint` allocates.
 */
export function forEachDifferent(
  bytes: Uint8Array,
  other: Uint8Array,
  visit: (index: number) => void,
): void {
  const [left, right] = [halvesIn(bytes), halvesIn(other)];
  for (let at = 0; at < left.length; at += 2) {
    if (left[at] !== right[at] || left[at + 1] !== right[at + 1]) visit(at / 2);
  }
}

/** Returns a copy of `bytes` in which each `NEVER` is replaced by the digest at its place in `others`. */
export function withoutNever(bytes: Uint8Array, others: Uint8Array): Uint8Array {
  const [filled, from] = [halvesIn(bytes).slice(), halvesIn(others)];
  for (let at = 0; at < filled.length; at += 2) {
    if (filled[at] !== -1 || filled[at + 1] !== -1) continue;
    filled[at] = from[at] ?? -1;
    filled[at + 1] = from[at + 1] ?? -1;
  }
  return new Uint8Array(filled.buffer);
}

function halvesIn(bytes: Uint8Array): Int32Array {
  return new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / 4);
}

export function digestOfZeros(key: DigestKey): bigint {
  return pageKernels.digestPage(new Uint8Array(PAGE_BYTES), false, keyBytes(key));
}
