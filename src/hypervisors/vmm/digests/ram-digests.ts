/**
 * The RAM of a VM that migrates through QEMU's migration stream, opened for page-by-page
 * verification.
 */

import { closeSync, constants, openSync } from 'node:fs';
import { mapRegion, type ProcessMemory, probeProcessPage, scanDigests } from '../../../native.ts';
import type { DigestKey, DigestRun, Digests, Region } from '../../../ports/memory.ts';
import type { RamDigests } from '../../../ports/vmm/ram.ts';
import { DwcpError } from '../../../util/errors.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { completeFromPromise, toDwcpError } from '../../../util/promised.ts';
import { type MappedFile, readSmaps, sharedFiles } from '../memory.ts';

export interface QemuRamLocation {
  readonly pid: number;
  readonly memoryBytes: number;
  /** Where each NUMA node and memory module is. Without blocks, the RAM is one mapping. */
  readonly blocks?: readonly AddressRange[];
  readonly marksDiscarded?: boolean;
}

type AddressRange = Pick<MappedFile, 'address' | 'sizeBytes'>;
type RamPart = AddressRange & ProcessMemory;

/** Looks for the RAM only at the first `read`. */
export function openRamDigests(ram: QemuRamLocation, key: DigestKey): RamDigests {
  let partsPromise: Promise<readonly RamPart[]> | null = null;
  const read = async (firstPage: number, pageCount: number): Promise<Digests> => {
    partsPromise ??= openRamParts(ram);
    const digests: DigestRun[] = [];
    let firstPageInPart = firstPage;
    for (const part of await partsPromise) {
      const pages = part.sizeBytes / PAGE_BYTES;
      const [from, to] = [
        Math.max(0, firstPageInPart),
        Math.min(pages, firstPageInPart + pageCount),
      ];
      if (from < to) digests.push(...(await scanDigests(part, from, to - from, key)));
      firstPageInPart -= pages;
    }
    return digests;
  };
  return {
    read: (firstPage, pageCount, done) =>
      completeFromPromise(() => read(firstPage, pageCount), done),
    close: () => void partsPromise?.then(closeRamParts, () => {}),
  };
}

/** Fails as the first `read` would. */
export async function checkRamIsReadable(pid: number, memoryBytes: number): Promise<void> {
  closeRamParts(await openRamParts({ pid, memoryBytes }));
}

function closeRamParts(parts: readonly RamPart[]): void {
  for (const { region } of parts) region?.close();
}

/**
 * Finds the RAM mapping by its size, because a frozen QEMU cannot be queried. Throws
 * `ERR_DWCP_UNSUPPORTED` unless exactly one mapping has that size and is readable.
 */
async function openRamParts(ram: QemuRamLocation): Promise<readonly RamPart[]> {
  const { pid, memoryBytes, blocks = [], marksDiscarded = false } = ram;
  const partOf = ({ address, sizeBytes }: AddressRange): RamPart => ({
    pid,
    address,
    sizeBytes,
    marksDiscarded,
  });
  const readablePartOf = (block: AddressRange): RamPart => {
    checkReadable(pid, block.address);
    return partOf(block);
  };
  if (blocks.length > 0) return blocks.map(readablePartOf);
  const [file, secondMatchingFile] = sharedFiles(pid).filter(
    ({ sizeBytes }) => sizeBytes === memoryBytes,
  );
  if (file !== undefined && secondMatchingFile === undefined)
    return [{ ...partOf(file), region: mapSharedFile(file) }];
  const mapping = privateRamMapping(await readSmaps(pid), memoryBytes);
  if (mapping !== null)
    return [readablePartOf({ address: mapping.address, sizeBytes: memoryBytes })];
  throw ramUnreadableError(pid, 'no single mapping has the size of the RAM');
}

/** Where the RAM begins in QEMU's address space. Null unless it is one mapping without a file. */
export async function anonymousRamAddress(
  pid: number,
  memoryBytes: number,
): Promise<bigint | null> {
  const mapping = privateRamMapping(await readSmaps(pid), memoryBytes);
  return mapping?.isAnonymous ? mapping.address : null;
}

/** Whether this process may read and write the memory of process `pid`. */
export function canAccessProcessMemory(pid: number): boolean {
  try {
    closeSync(openSync(`/proc/${pid}/mem`, constants.O_RDONLY));
    probeProcessPage(pid, 0n);
    return true;
  } catch (error) {
    // Nothing is mapped at address 0, but the kernel checks the permission first.
    return (error as { readonly errno?: unknown }).errno === 'EFAULT';
  }
}

function mapSharedFile({ path, sizeBytes }: MappedFile): Region {
  const fd = openSync(path, constants.O_RDWR);
  try {
    return mapRegion({ fd, sizeBytes, offsetBytes: 0 });
  } finally {
    closeSync(fd);
  }
}

function checkReadable(pid: number, address: bigint): void {
  try {
    probeProcessPage(pid, address);
  } catch (error) {
    throw ramUnreadableError(pid, toDwcpError(error).message);
  }
}

/**
 * QEMU marks guest RAM as not inherited on fork (flag `dc`), which distinguishes it from a heap of
 * the same size. Null unless exactly one mapping fits.
 */
export function privateRamMapping(
  smaps: string,
  sizeBytes: number,
): { readonly address: bigint; readonly isAnonymous: boolean } | null {
  const headers = smaps.matchAll(/^(\w+)-(\w+) rw-p \w+ \S+ (\d+)/gm);
  const [found = null, other] = [...headers].flatMap(({ 1: from, 2: to, 3: inode, index }) => {
    const address = BigInt(`0x${from}`);
    if (BigInt(`0x${to}`) - address !== BigInt(sizeBytes)) return [];
    const flags = /^VmFlags:.*$/m.exec(smaps.slice(index))?.[0] ?? '';
    return flags.includes(' dc') ? [{ address, isAnonymous: inode === '0' }] : [];
  });
  return other === undefined ? found : null;
}

function ramUnreadableError(pid: number, why: string): DwcpError {
  const what = `the RAM of QEMU process ${pid} cannot be read for verification: ${why}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Migrate with --verify off, or start QEMU with its RAM backed by a file that dwcp can read (-object memory-backend-file,share=on).',
  });
}
