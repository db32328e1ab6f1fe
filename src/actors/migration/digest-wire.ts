/** The page digests of a `DigestBlock` on the wire. Older releases know only its first run. */
import type { dwcp } from '#wire';
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { isRepeat } from '../../protocols/migration/digest-runs.ts';
import { DIGEST_BLOCK_PAGES } from '../../protocols/migration/types.ts';

type WireDigests = Pick<dwcp.IDigestBlock, 'digests' | 'equalPages' | 'runs'>;

export function encodeDigests(digests: Digests): WireDigests {
  const [first, ...runs] = digests.map((run) => ({
    digests: run.bytes,
    ...(isRepeat(run) && { equalPages: run.pageCount }),
  }));
  return { ...first, runs };
}

/** Returns what is wrong instead, if the block is malformed or has too many digests. */
export function decodeDigests(block: WireDigests): Digests | string {
  const runs: DigestRun[] = [];
  let allBytes = 0;
  for (const { digests, equalPages } of [block, ...(block.runs ?? [])]) {
    const bytes = digests ?? new Uint8Array();
    const count = bytes.length / PAGE_DIGEST_BYTES;
    allBytes += bytes.length;
    const isWhole = equalPages ? count === 1 : count > 0 && Number.isInteger(count);
    if (!isWhole || allBytes > DIGEST_BLOCK_PAGES * PAGE_DIGEST_BYTES)
      return `a list of memory checksums of ${allBytes} bytes`;
    runs.push({ pageCount: equalPages || count, bytes });
  }
  return runs;
}
