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
/**
 * Added to a migration's 48-bit transfer id to get the id of its page transfer, when pages are sent
 * separately from QEMU's stream.
 */
const PAGES_TRANSFER = 2 ** 48;

/**
 * The size of the buffer that holds a copy of the VM's RAM during a migration. It depends on
 * `memoryBytes` alone, so both hosts agree on it before QEMU lists its RAM blocks.
 */
export function stagingBytes(memoryBytes: number): number {
  return Math.ceil((memoryBytes + BESIDE_RAM_BYTES) / PAGE_BYTES) * PAGE_BYTES;
}

/**
 * Whether a copy of this much RAM on each host costs more than it is worth while pages are not
 * compressed. For a smaller VM, it is a cheap way to survive the death of the destination QEMU.
 */
export function isCostlyToStage(memoryBytes: number): boolean {
  return memoryBytes >= 2 ** 30;
}

export function pagesTransferId(transferId: number): number {
  return transferId + PAGES_TRANSFER;
}
