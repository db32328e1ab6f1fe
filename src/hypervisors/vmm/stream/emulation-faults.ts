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
import { memoizingQmpClient } from '../memoizing-qmp.ts';
import type { QmpClient } from '../qmp.ts';
import { isVideoMemory, listRamBlocks, locateBackends, locateVideoMemory } from './ram-blocks.ts';

export const TCG_QEMU_MAJOR_MIN = 9;

/**
 * For a stream with all of the VM's memory. Undefined if no rescan is needed, or if dwcp may not read
 * the memory. Both drivers call this before the stream begins, so it also refuses one that would crash QEMU.
 */
export async function planRescan(qmp: QmpClient, pid: number): Promise<RamRescan | undefined> {
  await refuseIfStreamCrashesQemu(qmp, { isDirect: false });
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
export async function planVideoRescan(
  monitor: QmpClient,
  pid: number,
): Promise<RamRescan | undefined> {
  const qmp = memoizingQmpClient(monitor);
  await refuseIfStreamCrashesQemu(qmp, { isDirect: true });
  if (!(await isEmulatedAndReadable(qmp, pid))) return undefined;
  return rescanOf(pid, [], await locateVideoMemory(qmp));
}

function rescanOf(
  pid: number,
  ram: readonly RamBlock[],
  video: readonly RamBlock[],
): RamRescan | undefined {
  const blocks = [...ram, ...video];
  return blocks.length === 0 ? undefined : { pid, blocks, missesGuestWrites: ram.length > 0 };
}

async function isEmulatedAndReadable(qmp: QmpClient, pid: number): Promise<boolean> {
  return (await acceleratorOf(qmp)) === 'tcg' && canAccessProcessMemory(pid);
}

/**
 * QEMU aborts if the guest writes to a block of its stream whose range would end beyond the first
 * block. On the direct path, the memory backends are not in the stream.
 */
export async function refuseIfStreamCrashesQemu(
  qmp: QmpClient,
  { isDirect }: { readonly isDirect: boolean },
): Promise<void> {
  if ((await acceleratorOf(qmp)) !== 'tcg') return;
  const blocks = await listRamBlocks(qmp);
  const firstBytes = blocks.find(({ offset }) => offset === 0)?.sizeBytes ?? 0;
  const largerBlocks = blocks.filter(({ sizeBytes }) => sizeBytes > firstBytes);
  if (largerBlocks.length === 0 || !(await resetsTlb(qmp))) return;
  const streamsSeveralBackends = !isDirect && listOf(await qmp.ask('query-memdev')).length > 1;
  const larger = streamsSeveralBackends ? largerBlocks[0] : largerBlocks.find(isVideoMemory);
  if (larger === undefined || !isLiveRunState(runStateOf(await qmp.ask('query-status')))) return;
  const what = `without KVM, this QEMU crashes when it migrates a running VM whose memory "${larger.name}" is larger than its first memory backend`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Keep the VM paused while it migrates, or restart it with KVM or with a first memory backend that is at least as large. RAM from -m alone comes last, unless -machine memory-backend= names it.',
  });
}

async function resetsTlb(qmp: QmpClient): Promise<boolean> {
  const { qemu } = await qmp.ask<{ readonly qemu: { readonly major: number } }>('query-version');
  return qemu.major >= TCG_QEMU_MAJOR_MIN;
}
