/** Combines QEMU's counters of its migration stream with those of the stream's carrier. */
import type { TransferProgress } from '../../../ports/hypervisor.ts';
import type { CarrierCounters } from '../../../ports/vmm/carrier.ts';
import type { MigrationInfo } from '../status.ts';

export function streamProgress(
  info: MigrationInfo,
  { pages, compressedBytes = 0, wireBytes, ackedBytes, waitingBytes }: CarrierCounters,
  pageBytes: number,
): TransferProgress {
  // The chunks of an unparsed stream do not end with its pages, so this is an estimate.
  const compressedPages = Math.min(info.normalPages, Math.floor(compressedBytes / pageBytes));
  const unparsedPages = {
    zeroPages: info.zeroPages,
    duplicatePages: 0,
    deltaPages: 0,
    compressedPages,
    rawPages: info.normalPages - compressedPages,
    rawBytes: info.normalPages * pageBytes,
  };
  return {
    ...(pages ?? unparsedPages),
    wireBytes,
    ackedBytes,
    remainingBytes: info.remainingBytes + waitingBytes,
    dirtyBytesPerSec: info.dirtyPagesPerSec * pageBytes,
  };
}
