/** Page digests on the wire. */
import type { dwcp } from '#wire';
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { isRepeatedDigestRun } from '../../protocols/migration/digest-runs.ts';
import { DIGEST_BLOCK_PAGES } from '../../protocols/migration/types.ts';

export function encodeDigests(digests: Digests): dwcp.IDigestBlock {
  const [first, ...runs] = digests.map((run) => ({
    digests: run.bytes,
    ...(isRepeatedDigestRun(run) && { equalPages: run.pageCount }),
  }));
  return { ...first, runs };
}

/** Returns what is wrong instead, if the block is malformed or has too many digests. */
export function decodeDigests(block: dwcp.DigestBlock): Digests | string {
  const runs: DigestRun[] = [];
  let totalDigestBytes = 0;
  for (const { digests: bytes, equalPages } of [block, ...block.runs]) {
    const digestCount = bytes.length / PAGE_DIGEST_BYTES;
    totalDigestBytes += bytes.length;
    const isWellFormed = equalPages
      ? digestCount === 1
      : digestCount > 0 && Number.isInteger(digestCount);
    if (!isWellFormed || totalDigestBytes > DIGEST_BLOCK_PAGES * PAGE_DIGEST_BYTES)
      return `a list of memory checksums of ${totalDigestBytes} bytes`;
    runs.push({ pageCount: equalPages || digestCount, bytes });
  }
  return runs;
}
