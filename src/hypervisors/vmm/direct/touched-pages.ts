/** Which pages of its RAM a QEMU process has in use, read from its page tables. */
import { closeSync, openSync, readSync } from 'node:fs';
import { type MappedFile, PAGE_BYTES } from '../memory.ts';

const PAGEMAP_ENTRY_BYTES = 8;
const PRESENT = 1n << 63n;
/** The flags "page of a file" and "mapped only here". The kernel's shared page of zeros has neither. */
const REAL_PAGE = (1n << 61n) | (1n << 56n);

/** Whether the process has touched a page. `page` is an index into the concatenation of `files`. */
export function isTouchedBy(pid: number, files: readonly MappedFile[], page: number): boolean {
  let offset = page * PAGE_BYTES;
  for (const { address, sizeBytes } of files) {
    if (offset < sizeBytes) return presentPages(pid, address + BigInt(offset), 1)[0] === true;
    offset -= sizeBytes;
  }
  return false;
}

/** For each page from `address` on, whether the process has memory mapped there. */
export function presentPages(pid: number, address: bigint, pageCount: number): readonly boolean[] {
  const entries = new BigUint64Array(pageCount);
  const position = Number(address / BigInt(PAGE_BYTES)) * PAGEMAP_ENTRY_BYTES;
  const fd = openSync(`/proc/${pid}/pagemap`, 'r');
  try {
    readSync(fd, entries, 0, entries.byteLength, position);
  } finally {
    closeSync(fd);
  }
  return Array.from(entries, (entry) => (entry & PRESENT) !== 0n && (entry & REAL_PAGE) !== 0n);
}
