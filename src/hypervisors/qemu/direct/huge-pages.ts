/** Transparent huge pages for a VM's RAM: how dwcp gets them, and which page size a running VM has. */
import { fstatSync, readlinkSync, statfsSync, statSync } from 'node:fs';
import { createRegion, createThpRegion, type NativeRegion } from '../../../native.ts';
import { PAGE_BYTES } from '../../../util/pages.ts';
import { attempt } from '../../../util/steps.ts';
import { commandLine, readTextOrEmpty } from '../../process/find.ts';
import { type MappedFile, sharedFiles } from '../../vmm/memory.ts';
import { HUGETLBFS_MAGIC, type RamPart, ramParts } from '../../vmm/ram-arguments.ts';

export const HUGE_PAGE_BYTES: number = 2 ** 21;
export const THP_SHMEM_SETTING_PATH = '/sys/kernel/mm/transparent_hugepage/shmem_enabled';
const THP_ENABLED_SETTING_PATH = '/sys/kernel/mm/transparent_hugepage/enabled';
const TMPFS_MAGIC = 0x01021994;
const RAM_FILE_NAME = 'dwcp-guest-ram';

/** Whether the part is not from a pool of huge pages, and consists of whole transparent ones. */
export function suitsTransparentHugePages({ sizeBytes, hugePageBytes }: RamPart): boolean {
  return hugePageBytes === 0 && sizeBytes % HUGE_PAGE_BYTES === 0;
}

/** Creates an unnamed RAM file. Where a tmpfs cannot be mounted it is a memfd, and `shmem_enabled` decides. */
export function createRamFile(part: RamPart): NativeRegion {
  const options = { name: RAM_FILE_NAME, ...part };
  const hugeRegion = suitsTransparentHugePages(part)
    ? attempt(() => createThpRegion(options))
    : null;
  return hugeRegion?.ok ? hugeRegion.value : createRegion(options);
}

/** Says why this process gets no tmpfs with huge pages. Null if it does. */
export function hugeTmpfsProblem(): string | null {
  const regionOutcome = attempt(() =>
    createThpRegion({ name: RAM_FILE_NAME, sizeBytes: HUGE_PAGE_BYTES }),
  );
  if (!regionOutcome.ok) return regionOutcome.error.message;
  const { blksize } = fstatSync(regionOutcome.value.fd);
  regionOutcome.value.close();
  return blksize > PAGE_BYTES ? null : 'the kernel gives no tmpfs huge pages';
}

/** The choice in a kernel setting such as `always [madvise] never`. Null if the kernel lacks it. */
export function parseSysfsChoice(setting: string): string | null {
  return /\[(\w+)\]/.exec(setting)?.[1] ?? null;
}

/**
 * The size of the host's pages behind most of a QEMU's RAM. Transparent huge pages count if the
 * kernel tries them, although it falls back to small pages when memory is fragmented. Only `smaps`
 * has the real share, and reading it walks every page table of the VM. Throws if QEMU is gone.
 */
export function hostPageBytes(pid: number): number {
  const args = commandLine(pid).slice(1);
  const part = largestBySize(ramParts(args, pid));
  if (part !== undefined && part.hugePageBytes > 0) return part.hugePageBytes;
  const file = largestBySize(sharedFiles(pid));
  if (file !== undefined && file.sizeBytes >= (part?.sizeBytes ?? 0)) return pageBytesOf(file);
  const isRamFileBacked = args.some((arg) => arg.includes('mem-path'));
  const isThpOff =
    (parseSysfsChoice(readTextOrEmpty(THP_ENABLED_SETTING_PATH)) ?? 'never') === 'never';
  return isRamFileBacked || isThpOff ? PAGE_BYTES : HUGE_PAGE_BYTES;
}

function pageBytesOf({ path, address }: MappedFile): number {
  const { type, bsize } = statfsSync(path);
  if (type === HUGETLBFS_MAGIC) return bsize;
  if (type !== TMPFS_MAGIC || address % BigInt(HUGE_PAGE_BYTES) !== 0n) return PAGE_BYTES;
  // The block size of a file shows huge pages, except those that QEMU gets by asking with madvise.
  const hasMadvisedHugePages =
    readlinkSync(path).startsWith('/memfd:') &&
    parseSysfsChoice(readTextOrEmpty(THP_SHMEM_SETTING_PATH)) === 'advise';
  return hasMadvisedHugePages ? HUGE_PAGE_BYTES : statSync(path).blksize;
}

function largestBySize<T extends { readonly sizeBytes: number }>(all: readonly T[]): T | undefined {
  return all.toSorted((one, other) => other.sizeBytes - one.sizeBytes)[0];
}
