/** How large the copies of a guest's RAM are that both hosts keep while its pages travel. */
import type { IncomingEndpoint } from '../../ports/hypervisor.ts';
import type { CodecPolicy } from '../../ports/transport.ts';

/** Firmware, option ROMs, tables and video memory are RAM to QEMU as well; untouched, they cost nothing. */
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

/**
 * Whether a guest's pages are taken out of QEMU's stream. The destination must offer staging. Raw
 * pages stay in the stream, which saves a copy, unless a comparison follows the resume: only staged
 * pages get digests.
 */
export function goesByPages(options: {
  readonly endpoint: IncomingEndpoint;
  readonly memoryBytes: number;
  readonly policy: CodecPolicy;
  readonly comparesAfter: boolean;
}): boolean {
  const { endpoint, memoryBytes, policy, comparesAfter } = options;
  const pays = comparesAfter || policy.kind !== 'raw';
  return pays && endpoint['stagingBytes'] === stagingBytes(memoryBytes);
}
