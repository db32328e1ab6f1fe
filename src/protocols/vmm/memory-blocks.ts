/**
 * NUMA nodes and memory modules are RAM blocks of their own in QEMU's migration stream. The source
 * names them in the VM's description, and both hosts number their pages in that order to verify them.
 */
import type { GuestDescription } from '../../ports/hypervisor.ts';
import type { Launch } from '../../ports/vmm/launch-data.ts';
import type { RamBlock } from '../../ports/vmm/ram.ts';
import { totalSizeBytes } from '../../util/total-size.ts';

/** `directBytes` is the size of the shared RAM if that is offered for the direct path, or null. */
export function withMemoryLayout<L extends Launch>(
  description: GuestDescription<L>,
  blocks: readonly RamBlock[],
  directBytes: number | null,
): GuestDescription<L> {
  const blockBytes = blocks.length > 0 ? totalSizeBytes(blocks) : null;
  const memoryBytes = directBytes ?? blockBytes ?? description.memoryBytes;
  // They are named for the direct path too, because the destination may decline it.
  const memoryBlocks = blockBytes === memoryBytes ? blocks.map(({ name }) => name) : [];
  return { ...description, memoryBytes, launch: { ...description.launch, memoryBlocks } };
}
