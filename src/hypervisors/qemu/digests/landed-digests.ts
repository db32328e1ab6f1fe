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

export function digestOfZeros(key: DigestKey): bigint {
  return pageKernels.digestPage(new Uint8Array(PAGE_BYTES), false, keyBytes(key));
}
