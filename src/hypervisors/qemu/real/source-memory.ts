/**
 * The real implementation of `SourceMemory`: reads a migrating VM's RAM with the native addon, and
 * finds its dirty pages with the kernel's write tracking.
 */
import type { SourceMemory } from '../../../ports/qemu/guest.ts';
import type { TrackedRam } from '../../../ports/vmm/ram.ts';
import { parseMigrationInfo } from '../../../protocols/vmm/status.ts';
import { DwcpError } from '../../../util/errors.ts';
import { completeFromPromise } from '../../../util/promised.ts';
import { nativePageOperations } from '../../pages/operations.ts';
import { findRam, trackRam } from '../../vmm/direct/ram-files.ts';
import { estimateFinalScanMs } from '../../vmm/direct/scan-time.ts';
import { outgoingDisksOf } from '../../vmm/disk-parameters.ts';
import { deduplicateWithOfferedDisks } from '../../vmm/disks/references.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { openByteCarrier } from '../../vmm/stream/byte-carrier.ts';
import { planVideoRescan } from '../../vmm/stream/emulation-faults.ts';
import { PageCarrier } from '../../vmm/stream/page-carrier.ts';
import { openSourceDigests } from '../../vmm/stream/source-digests.ts';
import { readRamBlocks } from '../checks/ram-blocks.ts';
import { uncopiedFiles } from '../disks/uncopied-files.ts';
import type { RealLatchedProcess } from './latched-process.ts';

export function sourceMemory(process: RealLatchedProcess, memoryBytes: number): SourceMemory {
  const { name, pid } = process.reference;
  return {
    host: nativePageOperations,
    trackRam: (done) =>
      completeFromPromise(async () => findAndTrackRam(await process.qmp(), pid, name), done),
    lastScanMs: () => estimateFinalScanMs(pid),
    openDigests: (options, done) =>
      completeFromPromise(
        async () => openSourceDigests({ pid, memoryBytes }, await process.qmp(), options),
        done,
      ),
    openPageCarrier: (options, key) => new PageCarrier(options, { pid, memoryBytes }, key),
    openByteCarrier,
    enableSharedDiskReferences: (options, done) =>
      completeFromPromise(async () => {
        // Throws unless the destination has checked the shared disks.
        outgoingDisksOf(options);
        return deduplicateWithOfferedDisks(
          options,
          uncopiedFiles(options.launch),
          options.memoryBytes ?? memoryBytes,
        );
      }, done),
  };
}

async function findAndTrackRam(qmp: QmpClient, pid: number, vm: string): Promise<TrackedRam> {
  const [ram, rescan] = await Promise.all([findRam(qmp, pid), planVideoRescan(qmp, pid)]);
  if ('reason' in ram)
    throw new DwcpError(
      'ERR_DWCP_GUEST_STATE',
      `cannot migrate "${vm}" by copying its RAM straight from shared memory (the direct path): ${ram.reason}`,
      {
        hint: 'The memory configuration of the VM changed after the migration began, for example by memory hot-plug. Migrate it again.',
      },
    );
  const tracked = trackRam(pid, ram.files);
  const sharedRamBytes = tracked.region.sizeBytes;
  return {
    ...tracked,
    rescan,
    checkSharedRamExcluded: (done) =>
      completeFromPromise(() => checkSharedRamExcluded(qmp, sharedRamBytes), done),
  };
}

async function checkSharedRamExcluded(qmp: QmpClient, sharedRamBytes: number): Promise<void> {
  const { totalBytes } = parseMigrationInfo(await qmp.ask('query-migrate'));
  if (totalBytes < sharedRamBytes) return;
  // A large total does not yet prove that QEMU will send the shared RAM, because video memory may
  // be larger than that RAM. So compare with the size of all other RAM blocks, plus a margin for
  // the ACPI tables, which `readRamBlocks` omits.
  const sizes = Object.values(await readRamBlocks(qmp));
  const unsharedRamBytes = sizes.reduce((sum, bytes) => sum + bytes, -sharedRamBytes);
  if (totalBytes < unsharedRamBytes + sharedRamBytes / 2) return;
  throw new DwcpError(
    'ERR_DWCP_UNSUPPORTED',
    'dwcp cannot copy the RAM directly from shared memory: this QEMU ignores x-ignore-shared and sends shared RAM in its migration stream',
    {
      hint: 'Please report this with the QEMU version. To migrate the VM with this QEMU, restart it with share=off on its memory backend.',
    },
  );
}
