/**
 * The size of the staging buffers in which both hosts keep a copy of the VM's RAM during the
 * migration.
 */

/**
 * Extra space for firmware, option ROMs, ACPI tables and video memory, which QEMU also migrates as
 * RAM. Untouched pages cost nothing.
 */
const BESIDE_RAM_BYTES = 256 * 2 ** 20;
const PAGE_BYTES = 4096;
/** The offset of a migration's second transfer id. The first id has 48 bits. */
const PAGES_TRANSFER = 2 ** 48;

/**
 * The size depends on `memoryBytes` alone, so both sides agree before QEMU lists its RAM blocks.
 */
export function stagingBytes(memoryBytes: number): number {
  return Math.ceil((memoryBytes + BESIDE_RAM_BYTES) / PAGE_BYTES) * PAGE_BYTES;
}

export function pagesTransferId(transferId: number): number {
  return transferId + PAGES_TRANSFER;
}
