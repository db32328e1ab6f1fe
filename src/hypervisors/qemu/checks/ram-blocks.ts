/**
 * The sizes of QEMU's RAM blocks. Firmware and option ROMs are RAM blocks as large as their files,
 * and QEMU refuses to load a block of another size. When dwcp copies the VM's RAM itself, QEMU
 * would notice a mismatch only after all memory was copied.
 */
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { listRamBlocks } from '../../vmm/stream/ram-blocks.ts';

type RamBlockSizes = QemuLaunch['ramBlocks'];

const RAM_BLOCKS_MAX = 256;
/** ACPI tables, which the destination resizes as it loads them. */
const RESIZABLE_BLOCK_PREFIX = '/rom@etc/';

export async function readRamBlocks(qmp: QmpClient): Promise<RamBlockSizes> {
  const sizes = (await listRamBlocks(qmp)).map(({ name, sizeBytes }) => [name, sizeBytes] as const);
  const fixedSizeBlocks = sizes.filter(([name]) => !name.startsWith(RESIZABLE_BLOCK_PREFIX));
  return Object.fromEntries(fixedSizeBlocks.slice(0, RAM_BLOCKS_MAX));
}

/**
 * Throws `ERR_DWCP_INCOMPATIBLE` if a block's size differs. A block that only one side has is
 * accepted, because it may not be migrated at all.
 */
export function checkRamBlocks(vm: string, expected: RamBlockSizes, actual: RamBlockSizes): void {
  for (const [name, destinationBytes] of Object.entries(actual)) {
    const sourceBytes = expected[name] ?? destinationBytes;
    if (sourceBytes === destinationBytes) continue;
    const what = `the QEMU RAM block ${name} of "${vm}" has ${sourceBytes} bytes at the source and ${destinationBytes} at the destination`;
    throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
      hint: 'Give the destination the firmware and ROM files that the VM was started with.',
    });
  }
}
