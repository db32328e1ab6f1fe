/** Which pages of its RAM files a QEMU process has touched, read from its page tables. */
import { closeSync, openSync, readSync } from 'node:fs';
import { type MappedFile, PAGE_BYTES } from '../memory.ts';

const PAGEMAP_ENTRY_BYTES = 8;
const PRESENT = 1n << 63n;

/** `page` counts through `files` in their order. */
export function isTouchedBy(pid: number, files: readonly MappedFile[], page: number): boolean {
  let offset = page * PAGE_BYTES;
  for (const { address, sizeBytes } of files) {
    if (offset < sizeBytes) return isPresent(pid, address + BigInt(offset));
    offset -= sizeBytes;
  }
  return false;
}

function isPresent(pid: number, address: bigint): boolean {
  const entry = Buffer.alloc(PAGEMAP_ENTRY_BYTES);
  const fd = openSync(`/proc/${pid}/pagemap`, 'r');
  try {
    readSync(fd, entry, 0, entry.length, Number(address / BigInt(PAGE_BYTES)) * entry.length);
  } finally {
    closeSync(fd);
  }
  return (entry.readBigUInt64LE() & PRESENT) !== 0n;
}
