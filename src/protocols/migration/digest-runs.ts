/**
 * Works on page digests without expanding their repeats, so that the holes of a large memory or a
 * thin disk cost nothing for each page.
 */
import { type DigestRun, type Digests, PAGE_DIGEST_BYTES } from '../../ports/memory.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome } from '../../util/errors.ts';

export function totalPageCount(digests: Digests): number {
  return digests.reduce((sum, { pageCount }) => sum + pageCount, 0);
}

/**
 * Fails a read of digests that lacks pages, as when only a part of the VM's memory can be read. The
 * read of a disk may end early, because only the reader knows how many of the pages are holes.
 */
export function checkDigestsComplete(
  read: Outcome<Digests>,
  pageCount: number,
  isDisk: boolean,
): Outcome<Digests> {
  if (!read.ok) return read;
  const pagesRead = totalPageCount(read.value);
  if (pagesRead <= pageCount && pagesRead >= (isDisk ? 1 : pageCount)) return read;
  return failed(
    new DwcpError(
      'ERR_DWCP_UNSUPPORTED',
      "a part of the VM's memory cannot be read for verification",
      {
        hint: 'Migrate with --verify off.',
      },
    ),
  );
}

/** The run that has a digest for each of its pages. */
export function perPageDigestRun(bytes: Uint8Array): DigestRun {
  return { pageCount: bytes.length / PAGE_DIGEST_BYTES, bytes };
}

/** As `perPageDigestRun`, but with one digest if all are equal. */
export function compactDigestRun(bytes: Uint8Array): DigestRun {
  for (let at = PAGE_DIGEST_BYTES; at < bytes.length; at += 1) {
    if (bytes[at] !== bytes[at - PAGE_DIGEST_BYTES]) return perPageDigestRun(bytes);
  }
  return { ...perPageDigestRun(bytes), bytes: bytes.subarray(0, PAGE_DIGEST_BYTES) };
}

export function isRepeatedDigestRun({ pageCount, bytes }: DigestRun): boolean {
  return bytes.length < pageCount * PAGE_DIGEST_BYTES;
}

/** Returns a new array with a digest for each page. */
export function expandDigests(digests: Digests): Uint8Array {
  const expanded = new Uint8Array(totalPageCount(digests) * PAGE_DIGEST_BYTES);
  let from = 0;
  for (const { pageCount, bytes } of digests) {
    const run = expanded.subarray(from, from + pageCount * PAGE_DIGEST_BYTES);
    run.set(bytes);
    for (let filledBytes = bytes.length; filledBytes < run.length; filledBytes *= 2)
      run.copyWithin(filledBytes, 0, filledBytes);
    from += run.length;
  }
  return expanded;
}

/** Removes up to `pagesMax` pages from the first of `runs`, and returns them. */
export function takeDigestRun(runs: DigestRun[], pagesMax: number): DigestRun {
  const [run] = runs;
  assert(run !== undefined, 'there are pages left');
  if (run.pageCount <= pagesMax) {
    runs.shift();
    return run;
  }
  const cutOffset = pagesMax * PAGE_DIGEST_BYTES;
  const { bytes } = run;
  const [head, tail] = isRepeatedDigestRun(run)
    ? [bytes, bytes]
    : [bytes.subarray(0, cutOffset), bytes.subarray(cutOffset)];
  runs[0] = { pageCount: run.pageCount - pagesMax, bytes: tail };
  return { pageCount: pagesMax, bytes: head };
}

/** Removes up to `pagesMax` pages from the start of `runs`, and returns them. */
export function takePageDigests(runs: DigestRun[], pagesMax: number): Digests {
  const takenRuns: DigestRun[] = [];
  for (let pagesLeft = pagesMax; pagesLeft > 0 && runs.length > 0; ) {
    const run = takeDigestRun(runs, pagesLeft);
    takenRuns.push(run);
    pagesLeft -= run.pageCount;
  }
  return takenRuns;
}

/**
 * Calls `visit`, in order, for the pages whose digests differ: once for all pages where two repeats
 * meet, and otherwise once for each. `digest` is that of `left`, and `index` counts from its start.
 */
export function forEachDifference(
  left: Digests,
  right: Digests,
  visit: (index: number, pageCount: number, digest: Uint8Array) => void,
): void {
  assert(totalPageCount(left) === totalPageCount(right), 'a digest for every page');
  const rightRuns = [...right];
  let index = 0;
  for (const run of left) {
    for (const rest = [run]; rest[0] !== undefined; ) {
      const other = takeDigestRun(rightRuns, rest[0].pageCount);
      compareRuns(takeDigestRun(rest, other.pageCount), other, index, visit);
      index += other.pageCount;
    }
  }
}

function compareRuns(
  left: DigestRun,
  right: DigestRun,
  index: number,
  visit: Parameters<typeof forEachDifference>[2],
): void {
  // A digest from the wire may lie at any address, and reading a `bigint` would allocate.
  const one = new DataView(left.bytes.buffer, left.bytes.byteOffset, left.bytes.length);
  const other = new DataView(right.bytes.buffer, right.bytes.byteOffset, right.bytes.length);
  const leftStrideBytes = isRepeatedDigestRun(left) ? 0 : PAGE_DIGEST_BYTES;
  const rightStrideBytes = isRepeatedDigestRun(right) ? 0 : PAGE_DIGEST_BYTES;
  const pageCount = leftStrideBytes + rightStrideBytes === 0 ? left.pageCount : 1;
  for (let page = 0; page < left.pageCount; page += pageCount) {
    const at = page * leftStrideBytes;
    const rightOffset = page * rightStrideBytes;
    const isEqual =
      one.getInt32(at, true) === other.getInt32(rightOffset, true) &&
      one.getInt32(at + 4, true) === other.getInt32(rightOffset + 4, true);
    if (!isEqual) visit(index + page, pageCount, left.bytes.subarray(at, at + PAGE_DIGEST_BYTES));
  }
}
