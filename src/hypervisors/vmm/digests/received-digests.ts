/** The destination's digests of the pages that it has received. */
import { keyBytes, pageKernels } from '../../../native.ts';
import { type DigestKey, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import { PAGE_BYTES } from '../memory.ts';

/**
 * Returns a copy of `bytes` in which each digest of all ones, that of a page that never arrived, is
 * replaced by the digest at its place in `others`, or by the only one there.
 */
export function fillMissingDigests(bytes: Uint8Array, others: Uint8Array): Uint8Array {
  const [filled, from] = [asInt32Array(bytes).slice(), asInt32Array(others)];
  const isOne = others.length === PAGE_DIGEST_BYTES;
  for (let at = 0; at < filled.length; at += 2) {
    if (filled[at] !== -1 || filled[at + 1] !== -1) continue;
    filled[at] = from[isOne ? 0 : at] ?? -1;
    filled[at + 1] = from[isOne ? 1 : at + 1] ?? -1;
  }
  return new Uint8Array(filled.buffer);
}

function asInt32Array(bytes: Uint8Array): Int32Array {
  return new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / 4);
}

export function digestOfZeros(key: DigestKey): Uint8Array {
  const digest = pageKernels.digestPage(new Uint8Array(PAGE_BYTES), false, keyBytes(key));
  return new Uint8Array(BigUint64Array.of(digest).buffer);
}
