/**
 * Probes whether dwcp can copy a running QEMU's RAM itself (the "direct path"). That needs RAM in
 * shared files that only QEMU writes, and a kernel that tracks QEMU's writes.
 */
import { DwcpError } from '../../../util/errors.ts';
import { awaitOwnEventLoopTurn } from '../../host/own-turn.ts';
import { acceleratorOf } from '../accelerator.ts';
import type { QmpClient } from '../qmp.ts';
import { SHARED_RAM_EXAMPLE_ARGS } from '../ram-arguments.ts';
import { localWriteTrackingHost, probeWriteTrackingProblem } from './host-tracking.ts';
import { findOtherRamWriter } from './other-writers.ts';
import { type RamFile, type RamFilesOrReason, trackRam } from './ram-files.ts';

const KVM_DISABLED_REASON =
  'it runs under KVM, and migrations.directUnderKvm is set to false on this host';

/**
 * Says why dwcp cannot copy the VM's RAM directly, and the remedy if there is one. Null if it can.
 */
export async function findDirectPathObstacle(
  qmp: QmpClient,
  pid: number,
  ram: RamFilesOrReason,
  directUnderKvm: boolean,
): Promise<string | null> {
  // Check this setting before checking for shared RAM. With it off, dwcp starts KVM guests without
  // shared RAM, so "no shared RAM" would hide the real cause.
  if (!directUnderKvm && (await acceleratorOf(qmp)) === 'kvm') return KVM_DISABLED_REASON;
  if ('reason' in ram)
    return `${ram.reason}; for the direct path, start QEMU with: ${SHARED_RAM_EXAMPLE_ARGS}`;
  const problem = probeWriteTrackingProblem(localWriteTrackingHost);
  if (problem !== null) return `${problem.reason}. ${problem.fix}`;
  const writer = await findOtherRamWriter(qmp, pid, ram.files);
  if (writer !== null) return writer;
  await awaitOwnEventLoopTurn();
  return findWriteTrackingProblem(pid, ram.files);
}

/**
 * Tries tracking on this QEMU, which can fail even if the host supports it. The tracker is closed
 * at once, so no tracking state stays in QEMU.
 */
function findWriteTrackingProblem(pid: number, files: readonly RamFile[]): string | null {
  try {
    const { region, tracker } = trackRam(pid, files);
    tracker.close();
    region.close();
    return null;
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    return `cannot track the writes of this QEMU: ${error.message}`;
  }
}
