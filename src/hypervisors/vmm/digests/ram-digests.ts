/**
 * The RAM of a VM that migrates through QEMU's migration stream, opened for page-by-page
 * verification.
 */
import { closeSync, constants, openSync } from 'node:fs';
import { digestPages, digestProcessPages, mapRegion } from '../../../native.ts';
import type { DigestKey } from '../../../ports/memory.ts';
import { DwcpError } from '../../../util/errors.ts';
import { guestError } from '../../../util/promised.ts';
import { textOf } from '../find-process.ts';
import { type MappedFile, PAGE_BYTES, sharedFiles } from '../memory.ts';

export interface RamDigests {
  /** Where the RAM begins in QEMU's address space. */
  readonly address: bigint;
  /** Returns `PAGE_DIGEST_BYTES` for each page, computed from the current memory. */
  read(firstPage: number, pageCount: number, key: DigestKey): Uint8Array;
  close(): void;
}

/**
 * Finds the RAM mapping by its size, because a frozen QEMU cannot be queried. Throws
 * `ERR_DWCP_UNSUPPORTED` unless exactly one mapping has that size and is readable.
 */
export function openRamDigests(pid: number, memoryBytes: number): RamDigests {
  const [file, otherFile] = sharedFiles(pid).filter(({ sizeBytes }) => sizeBytes === memoryBytes);
  if (file !== undefined && otherFile === undefined) return ofSharedFile(file);
  const [address, otherAddress] = privateMappings(pid, memoryBytes);
  if (address !== undefined && otherAddress === undefined) return ofPrivateMemory(pid, address);
  throw notComparable(pid, 'no single mapping has the size of the RAM');
}

/**
 * Where the RAM begins in QEMU's address space. Null if another mapping has the same size, or if
 * this process may not reach QEMU's memory.
 */
export function ramAddress(pid: number, memoryBytes: number): bigint | null {
  try {
    const shared = sharedFiles(pid).filter(({ sizeBytes }) => sizeBytes === memoryBytes);
    const all = [...shared.map(({ address }) => address), ...privateMappings(pid, memoryBytes)];
    const [address] = all;
    return address !== undefined && all.length === 1 ? ofPrivateMemory(pid, address).address : null;
  } catch {
    return null;
  }
}

/** As `ramAddress`, but null if the RAM is in a shared file. */
export function privateRamAddress(pid: number, memoryBytes: number): bigint | null {
  const [address = null, other] = privateMappings(pid, memoryBytes);
  return other === undefined ? address : null;
}

/** Whether this process may read and write the memory of process `pid`. */
export function canReachMemory(pid: number): boolean {
  try {
    closeSync(openSync(`/proc/${pid}/mem`, constants.O_RDONLY));
    digestProcessPages(pid, 0n, 1, null);
    return true;
  } catch (error) {
    // Nothing is mapped at address 0, but the kernel checks the permission first.
    return (error as { readonly errno?: unknown }).errno === 'EFAULT';
  }
}

function ofSharedFile({ path, address, sizeBytes }: MappedFile): RamDigests {
  const fd = openSync(path, constants.O_RDWR);
  try {
    const region = mapRegion({ fd, sizeBytes, offsetBytes: 0 });
    return {
      address,
      read: (firstPage, pageCount, key) => digestPages(region, firstPage, pageCount, null, key),
      close: () => region.close(),
    };
  } finally {
    closeSync(fd);
  }
}

export function ofPrivateMemory(pid: number, address: bigint): RamDigests {
  const read = (firstPage: number, pageCount: number, key: DigestKey): Uint8Array =>
    digestProcessPages(pid, address + BigInt(firstPage * PAGE_BYTES), pageCount, key);
  try {
    read(0, 1, null);
  } catch (error) {
    throw notComparable(pid, guestError(error).message);
  }
  return { address, read, close: () => {} };
}

/**
 * QEMU marks guest RAM as not inherited on fork (flag `dc`), which distinguishes it from a heap of
 * the same size.
 */
function privateMappings(pid: number, sizeBytes: number): readonly bigint[] {
  const mappings = textOf(`/proc/${pid}/smaps`).matchAll(/^(\w+)-(\w+) rw-p .*?^VmFlags:(.*?)$/gms);
  return [...mappings].flatMap(([, from, to, flags = '']) => {
    const address = BigInt(`0x${from}`);
    const isRam = BigInt(`0x${to}`) - address === BigInt(sizeBytes) && flags.includes(' dc');
    return isRam ? [address] : [];
  });
}

function notComparable(pid: number, why: string): DwcpError {
  const what = `the RAM of QEMU process ${pid} cannot be read for verification: ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Migrate with --verify off, or start QEMU with its RAM backed by a file that dwcp can read (-object memory-backend-file,share=on).',
  });
}
