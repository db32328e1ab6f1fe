/** The source's page digests for verifying a VM that migrates through QEMU's migration stream. */
import type {
  RamBlock,
  RamDigestsWithCoverage,
  SourceDigestOptions,
} from '../../../ports/vmm/ram.ts';
import { DwcpError } from '../../../util/errors.ts';
import { totalSizeBytes } from '../../../util/total-size.ts';
import { openRamDigests, type QemuRamLocation } from '../digests/ram-digests.ts';
import { memoizingQmpClient } from '../memoizing-qmp.ts';
import type { QmpClient } from '../qmp.ts';
import { planRescan } from './emulation-faults.ts';
import { withHintedRam } from './free-page-hints.ts';
import { findMemoryBlocks } from './ram-blocks.ts';

const UNCOVERED_MEMORY = "in QEMU's stream, memory modules are verified only if they are DIMMs";

export async function openSourceDigests(
  { pid, memoryBytes }: Pick<QemuRamLocation, 'pid' | 'memoryBytes'>,
  monitor: QmpClient,
  { digestKey: key, launch, verifies, mayPostcopy }: SourceDigestOptions,
): Promise<RamDigestsWithCoverage> {
  const qmp = memoizingQmpClient(monitor);
  const names = launch.memoryBlocks;
  const [sizes, hasBalloon, foundBlocks, rescan] = await Promise.all([
    qmp.ask<{ readonly 'plugged-memory'?: number }>('query-memory-size-summary'),
    qmp.ask('query-balloon').then(
      () => true,
      () => false,
    ),
    names.length > 0 ? findMemoryBlocks(qmp, { pid, memoryBytes }) : [],
    planRescan(qmp, pid),
  ]);
  const blocks = names.map((name) => requireBlock(foundBlocks, name));
  const coveredBytes = blocks.length > 0 ? totalSizeBytes(blocks) : memoryBytes;
  const coversAll = coveredBytes >= memoryBytes + (sizes['plugged-memory'] ?? 0);
  // QEMU asks for no hints if post-copy is allowed.
  const maySkipFreePages = hasBalloon && verifies && !mayPostcopy;
  // QEMU discards a page that the guest gives to its balloon, and does not send it again. Its
  // content no longer matters, so it gets a marker that matches any page.
  return {
    ...openRamDigests({ pid, memoryBytes, blocks, marksDiscarded: hasBalloon }, key),
    coverageWarning: coversAll ? null : UNCOVERED_MEMORY,
    rescan: maySkipFreePages ? await withHintedRam(rescan, qmp, pid) : rescan,
  };
}

function requireBlock(blocks: readonly RamBlock[], name: string): RamBlock {
  const block = blocks.find((each) => each.name === name);
  if (block !== undefined) return block;
  const what = `the memory "${name}" was unplugged from the VM as its migration began`;
  throw new DwcpError('ERR_DWCP_GUEST_STATE', what, { hint: 'Start the migration again.' });
}
