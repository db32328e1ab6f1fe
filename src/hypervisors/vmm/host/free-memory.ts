/**
 * Computes the memory that this host can give to another VM. The kernel's "available" figure is too
 * high, because VMs take RAM only on first touch. Trusting it would get a VM OOM-killed.
 */
import { DwcpError } from '../../../util/errors.ts';
import { type InterruptibleWork, runToCompletion } from '../../../util/slices.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import { formatBytes } from '../../../util/units.ts';
import type { RamPart } from '../ram-arguments.ts';
import {
  memAvailableBytes,
  readHugePagePools,
  smallPagesTotalBytes,
  untouchedVmRamBytes,
} from './memory.ts';

export interface HostMemorySettings {
  /** How many times its memory the host may promise to VMs. Default 1. */
  readonly memoryOvercommit?: number | undefined;
  /** The directory that contains `/proc` and `/sys`. */
  readonly root?: string;
}

let reservedBytes = 0;

/**
 * Reserves memory for a VM that has not started yet. Returns an idempotent function that ends
 * the reservation.
 */
export function reserveMemory(bytes: number): () => void {
  let unreleasedBytes = bytes;
  reservedBytes += unreleasedBytes;
  return () => {
    reservedBytes -= unreleasedBytes;
    unreleasedBytes = 0;
  };
}

/**
 * The free memory that no VM or reservation is entitled to, excluding huge pages. Negative if the
 * host is overcommitted.
 */
export function freeMemoryBytes(root: string = '/'): number {
  return runToCompletion(measureFreeBytes(root));
}

function* measureFreeBytes(root: string): InterruptibleWork<number> {
  // In this order, RAM that a VM touches meanwhile cannot count as free.
  const untouchedBytes = yield* untouchedVmRamBytes(root);
  return memAvailableBytes(root) - reservedBytes - untouchedBytes;
}

/** What the host may still promise to VMs, excluding huge pages, which cannot be overcommitted. */
function* committableBytes({
  memoryOvercommit = 1,
  root = '/',
}: HostMemorySettings): InterruptibleWork<number> {
  const overcommitBytes = Math.floor((memoryOvercommit - 1) * smallPagesTotalBytes(root));
  return Math.max(0, (yield* measureFreeBytes(root)) + overcommitBytes);
}

/** What the host may still promise to VMs, including free huge pages. */
export function* committableWithHugePagesBytes(
  host: HostMemorySettings = {},
): InterruptibleWork<number> {
  const { root = '/' } = host;
  const freeHugeBytes = readHugePagePools(root).reduce((sum, { freeBytes }) => sum + freeBytes, 0);
  return (yield* committableBytes(host)) + freeHugeBytes;
}

/** The bytes of a guest's RAM that are not in huge pages. */
export function smallPagesBytes(ram: readonly RamPart[]): number {
  return totalSizeBytes(ram.filter(({ hugePageBytes }) => hugePageBytes === 0));
}

/** An `ERR_DWCP_NO_ROOM` error when the RAM does not fit on this host, else null. */
export function memoryShortageError(
  name: string,
  ram: readonly RamPart[],
  host: HostMemorySettings,
): DwcpError | null {
  const { memoryOvercommit = 1, root = '/' } = host;
  const pools = new Map(
    readHugePagePools(root).map(({ pageBytes, freeBytes }) => [pageBytes, freeBytes]),
  );
  for (const pageBytes of new Set(ram.map(({ hugePageBytes }) => hugePageBytes))) {
    const wantedBytes = totalSizeBytes(
      ram.filter(({ hugePageBytes }) => hugePageBytes === pageBytes),
    );
    const poolFreeBytes = pools.get(pageBytes) ?? 0;
    if (pageBytes === 0 || wantedBytes <= poolFreeBytes) continue;
    const requestText = `${formatBytes(wantedBytes)} in huge pages of ${formatBytes(pageBytes)}`;
    const pages = Math.ceil((wantedBytes - poolFreeBytes) / pageBytes);
    const nrHugepagesPath = `/sys/kernel/mm/hugepages/hugepages-${pageBytes / 1024}kB/nr_hugepages`;
    const hint = `Increase ${nrHugepagesPath} by ${pages} on the destination, or choose another host.`;
    return noFreeMemoryError(
      name,
      requestText,
      `${formatBytes(poolFreeBytes)} of these are free on the destination`,
      hint,
    );
  }
  const neededBytes = smallPagesBytes(ram);
  const freeBytes = runToCompletion(committableBytes(host));
  if (neededBytes <= freeBytes) return null;
  const overcommitText =
    memoryOvercommit === 1 ? '' : `, with its memoryOvercommit of ${memoryOvercommit}`;
  const freeText = `${formatBytes(freeBytes)} are free and unreserved on the destination${overcommitText}`;
  const hint =
    'Free memory on the destination, raise memoryOvercommit in its configuration, or choose another host.';
  const largestPoolFreeBytes = Math.max(0, ...pools.values());
  const fitsInHugePages = largestPoolFreeBytes >= neededBytes;
  const hugePagesHint = ` Its ${formatBytes(largestPoolFreeBytes)} of free huge pages can be used only by VMs configured for huge pages.`;
  return noFreeMemoryError(
    name,
    formatBytes(neededBytes),
    freeText,
    fitsInHugePages ? hint + hugePagesHint : hint,
  );
}

function noFreeMemoryError(
  name: string,
  neededText: string,
  freeText: string,
  hint: string,
): DwcpError {
  return new DwcpError('ERR_DWCP_NO_ROOM', `"${name}" needs ${neededText}, and ${freeText}`, {
    hint,
  });
}
