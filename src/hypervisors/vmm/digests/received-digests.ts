/** The destination's digests of the pages that it has received. */
import { digestKeyBytes, pageKernels } from '../../../native.ts';
import { type DigestKey, PAGE_DIGEST_BYTES } from '../../../ports/memory.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';

/**
 * Returns a copy of `bytes` in which each digest of all ones, that of a page that never arrived, is
 * replaced by the digest at its place in `fallbackDigests`, or by the only one there.
 */
export function fillMissingDigests(bytes: Uint8Array, fallbackDigests: Uint8Array): Uint8Array {
  const [filledDigests, from] = [asInt32Array(bytes).slice(), asInt32Array(fallbackDigests)];
  const isSingleDigest = fallbackDigests.length === PAGE_DIGEST_BYTES;
  for (let at = 0; at < filledDigests.length; at += 2) {
    if (filledDigests[at] !== -1 || filledDigests[at + 1] !== -1) continue;
    filledDigests[at] = from[isSingleDigest ? 0 : at] ?? -1;
    filledDigests[at + 1] = from[isSingleDigest ? 1 : at + 1] ?? -1;
  }
  return new Uint8Array(filledDigests.buffer);
}

function asInt32Array(bytes: Uint8Array): Int32Array {
  return new Int32Array(bytes.buffer, bytes.byteOffset, bytes.byteLength / 4);
}

export function digestOfZeros(key: DigestKey): Uint8Array {
  const digest = pageKernels.digestPage(new Uint8Array(PAGE_BYTES), false, digestKeyBytes(key));
  return new Uint8Array(BigUint64Array.of(digest).buffer);
}
