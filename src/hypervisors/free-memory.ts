/**
 * Computes the memory that this host can give to another VM. The kernel's "available" figure is too
 * high, because VMs take RAM only on first touch. Trusting it would get a VM OOM-killed.
 */
import { DwcpError } from '../util/errors.ts';
import { formatBytes } from '../util/units.ts';
import { availableBytes, hugePages, untouchedBytes } from './host-memory.ts';
import type { RamPart } from './vmm/ram-arguments.ts';

let reservedBytes = 0;

/**
 * Reserves memory for a VM that has not started yet. Returns an idempotent function that ends
 * the reservation.
 */
export function reserveMemory(bytes: number): () => void {
  let held = bytes;
  reservedBytes += held;
  return () => {
    reservedBytes -= held;
    held = 0;
  };
}

/**
 * The free memory that no VM or reservation is entitled to, excluding huge pages. Negative if the
 * host is overcommitted.
 */
export function freeMemoryBytes(root: string = '/'): number {
  return availableBytes(root) - reservedBytes - untouchedBytes(root);
}

/** The free, unreserved memory, including free huge pages. */
export function capacityBytes(root: string = '/'): number {
  const pooled = hugePages(root).reduce((sum, { freeBytes }) => sum + freeBytes, 0);
  return Math.max(0, freeMemoryBytes(root)) + pooled;
}

/** The bytes of a guest's RAM that are not in huge pages. */
export function smallPagesBytes(ram: readonly RamPart[]): number {
  return sizeOfAll(ram.filter(({ hugePageBytes }) => hugePageBytes === 0));
}

/** An `ERR_DWCP_NO_ROOM` error when the RAM does not fit on this host, else null. */
export function lacksMemory(
  name: string,
  ram: readonly RamPart[],
  root: string = '/',
): DwcpError | null {
  const pools = new Map(hugePages(root).map(({ pageBytes, freeBytes }) => [pageBytes, freeBytes]));
  for (const pageBytes of new Set(ram.map(({ hugePageBytes }) => hugePageBytes))) {
    const wantedBytes = sizeOfAll(ram.filter(({ hugePageBytes }) => hugePageBytes === pageBytes));
    const pooledBytes = pools.get(pageBytes) ?? 0;
    if (pageBytes === 0 || wantedBytes <= pooledBytes) continue;
    const wanted = `${formatBytes(wantedBytes)} in huge pages of ${formatBytes(pageBytes)}`;
    const pages = Math.ceil((wantedBytes - pooledBytes) / pageBytes);
    const count = `/sys/kernel/mm/hugepages/hugepages-${pageBytes / 1024}kB/nr_hugepages`;
    const hint = `Increase ${count} by ${pages} on the destination, or choose another host.`;
    return refusal(
      name,
      wanted,
      `${formatBytes(pooledBytes)} of these are free on the destination`,
      hint,
    );
  }
  const neededBytes = smallPagesBytes(ram);
  const freeBytes = Math.max(0, freeMemoryBytes(root));
  if (neededBytes <= freeBytes) return null;
  const free = `${formatBytes(freeBytes)} are free and unreserved on the destination`;
  const hint = 'Free memory on the destination, or choose another host.';
  const pooledBytes = Math.max(0, ...pools.values());
  const isInPool = pooledBytes >= neededBytes;
  const pool = ` Its ${formatBytes(pooledBytes)} of free huge pages can be used only by VMs configured for huge pages.`;
  return refusal(name, formatBytes(neededBytes), free, isInPool ? hint + pool : hint);
}

function refusal(name: string, needs: string, free: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_NO_ROOM', `"${name}" needs ${needs}, and ${free}`, { hint });
}

function sizeOfAll(ram: readonly RamPart[]): number {
  return ram.reduce((sum, { sizeBytes }) => sum + sizeBytes, 0);
}
