/** The destination's digests of landed pages, for the comparison after the guest resumes. */
import { pageKernels } from '../../native.ts';
import { PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { PAGE_BYTES } from './memory.ts';

/** Returns `PAGE_DIGEST_BYTES` per page. */
export type LandedDigests = (firstPage: number, pageCount: number) => Uint8Array;

/** Stands for a page that never landed, and equals the digest of no page. */
export const NEVER = 0xffffffffffffffffn;
const OF_ZEROS = pageKernels.digestPage(new Uint8Array(PAGE_BYTES), false);

export function digestsIn(bytes: Uint8Array): BigUint64Array {
  return new BigUint64Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / PAGE_DIGEST_BYTES);
}

/** In memory that began empty, a page that never landed is zeros. */
export function zerosIfNever(digest: bigint): bigint {
  return digest === NEVER ? OF_ZEROS : digest;
}
