/** Which pages of its RAM a QEMU process has in use, read from its page tables. */
import { closeSync, openSync, readSync } from 'node:fs';
import { PAGE_BYTES } from '../../../util/pages.ts';
import type { MappedFile } from '../memory.ts';

const PAGEMAP_ENTRY_BYTES = 8;
const PAGE_PRESENT_BIT = 1n << 63n;
/** The flags "page of a file" and "mapped only here". The kernel's shared page of zeros has neither. */
const FILE_OR_EXCLUSIVE_PAGE_BITS = (1n << 61n) | (1n << 56n);

/** Whether the process has touched a page. `page` is an index into the concatenation of `files`. */
export function isPageTouchedBy(pid: number, files: readonly MappedFile[], page: number): boolean {
  let offset = page * PAGE_BYTES;
  for (const { address, sizeBytes } of files) {
    if (offset < sizeBytes) return isPageResident(pid, address + BigInt(offset));
    offset -= sizeBytes;
  }
  return false;
}

/** Whether the process has memory mapped at `address`. */
function isPageResident(pid: number, address: bigint): boolean {
  const entries = new BigUint64Array(1);
  const position = Number(address / BigInt(PAGE_BYTES)) * PAGEMAP_ENTRY_BYTES;
  const fd = openSync(`/proc/${pid}/pagemap`, 'r');
  try {
    readSync(fd, entries, 0, entries.byteLength, position);
  } finally {
    closeSync(fd);
  }
  return entries.every(
    (entry) => (entry & PAGE_PRESENT_BIT) !== 0n && (entry & FILE_OR_EXCLUSIVE_PAGE_BITS) !== 0n,
  );
}
