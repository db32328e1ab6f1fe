/** The source's page digests for verifying a VM that migrates through QEMU's migration stream. */
import type { DigestKey } from '../../../ports/memory.ts';
import type { RamDigestsWithCoverage } from '../../../ports/vmm/ram.ts';
import { openRamDigests, type QemuRamLocation } from '../digests/ram-digests.ts';
import type { QmpClient } from '../qmp.ts';
import { findNumaBlocks, findPoorlyTrackedBlocks } from './ram-blocks.ts';

export async function openSourceDigests(
  { pid, memoryBytes }: Pick<QemuRamLocation, 'pid' | 'memoryBytes'>,
  qmp: QmpClient,
  key: DigestKey,
): Promise<RamDigestsWithCoverage> {
  const [sizes, hasBalloon, nodes, poorlyTrackedBlocks] = await Promise.all([
    qmp.ask<{ readonly 'plugged-memory'?: number }>('query-memory-size-summary'),
    qmp.ask('query-balloon').then(
      () => true,
      () => false,
    ),
    findNumaBlocks(qmp, memoryBytes),
    findPoorlyTrackedBlocks(qmp, pid),
  ]);
  const hasPluggedMemory = (sizes['plugged-memory'] ?? 0) > 0;
  // QEMU discards a page that the guest gives to its balloon, and does not send it again. Its
  // content no longer matters, so it gets a marker that matches any page. Without a digest key, the
  // destination runs an older release, which would mistake that marker for a digest.
  const marksDiscarded = hasBalloon && key !== null;
  return {
    ...openRamDigests({ pid, memoryBytes, nodes, marksDiscarded }, key),
    coverageWarning: hasPluggedMemory
      ? 'memory modules are verified only on the direct path'
      : null,
    blocks: nodes.map(({ name }) => name),
    poorlyTrackedBlocks,
  };
}
