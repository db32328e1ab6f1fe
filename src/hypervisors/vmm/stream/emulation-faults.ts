/**
 * The faults of QEMU's own dirty tracking without KVM. A write to a page in a vCPU's TLB is seen only
 * after the TLB was reset. Releases before 9.0 never reset it. Later ones, up to at least 11.1, reset
 * it for a range that has each RAM block's size but begins at the first block.
 */
import type { RamBlock, RamRescan } from '../../../ports/vmm/ram.ts';
import { listOf } from '../../../protocols/vmm/answers.ts';
import { isLiveRunState, runStateOf } from '../../../protocols/vmm/status.ts';
import { DwcpError } from '../../../util/errors.ts';
import { acceleratorOf } from '../accelerator.ts';
import { canAccessProcessMemory } from '../digests/ram-digests.ts';
import type { QmpClient } from '../qmp.ts';
import { listRamBlocks, locateBackends, locateVideoMemory } from './ram-blocks.ts';

export const TCG_QEMU_MAJOR_MIN = 9;

/** For a stream with all of the VM's memory. Undefined if none is needed, or if dwcp may not read it. */
export async function planRescan(qmp: QmpClient, pid: number): Promise<RamRescan | undefined> {
  if (!(await isEmulatedAndReadable(qmp, pid))) return undefined;
  const [resets, backends, video] = await Promise.all([
    resetsTlb(qmp),
    qmp.ask('query-memdev').then(listOf),
    locateVideoMemory(qmp),
  ]);
  const ram = resets && backends.length <= 1 ? [] : await locateBackends(qmp, backends);
  return rescanOf(pid, ram, video);
}

/** As `planRescan`, for the direct path, on which dwcp tracks the guest's RAM itself. */
export async function planVideoRescan(qmp: QmpClient, pid: number): Promise<RamRescan | undefined> {
  if (!(await isEmulatedAndReadable(qmp, pid))) return undefined;
  return rescanOf(pid, [], await locateVideoMemory(qmp));
}

function rescanOf(
  pid: number,
  ram: readonly RamBlock[],
  video: readonly RamBlock[],
): RamRescan | undefined {
  const blocks = [...ram, ...video];
  return blocks.length === 0 ? undefined : { pid, blocks, includesGuestRam: ram.length > 0 };
}

async function isEmulatedAndReadable(qmp: QmpClient, pid: number): Promise<boolean> {
  return (await acceleratorOf(qmp)) === 'tcg' && canAccessProcessMemory(pid);
}

/** QEMU aborts if the guest writes to a block whose range would end beyond the first block. */
export async function refuseIfStreamCrashesQemu(qmp: QmpClient): Promise<void> {
  if (listOf(await qmp.ask('query-memdev')).length <= 1) return;
  if (!(await resetsTlb(qmp)) || (await acceleratorOf(qmp)) !== 'tcg') return;
  const blocks = await listRamBlocks(qmp);
  const firstBytes = blocks.find(({ offset }) => offset === 0)?.sizeBytes ?? 0;
  const larger = blocks.find(({ sizeBytes }) => sizeBytes > firstBytes);
  if (larger === undefined || !isLiveRunState(runStateOf(await qmp.ask('query-status')))) return;
  const what = `without KVM, this QEMU crashes when it migrates a running VM whose memory "${larger.name}" is larger than its first memory backend`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Keep the VM paused while it migrates, or restart it with KVM or with its largest memory backend first. RAM from -m alone comes last, unless -machine memory-backend= names it.',
  });
}

async function resetsTlb(qmp: QmpClient): Promise<boolean> {
  const { qemu } = await qmp.ask<{ readonly qemu: { readonly major: number } }>('query-version');
  return qemu.major >= TCG_QEMU_MAJOR_MIN;
}
