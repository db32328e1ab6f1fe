/**
 * The choice of road for a QEMU guest's memory, made by probing the running process. The direct road needs RAM in a
 * shared file that only QEMU writes, and a kernel that tracks QEMU's writes.
 */
import type { MemoryRoad } from '../../../ports/hypervisor.ts';
import { DwcpError } from '../../../util/errors.ts';
import { acceleratorOf } from '../accelerator.ts';
import type { Qmp } from '../qmp.ts';
import { SHARED_RAM } from '../ram-words.ts';
import { thisTrackingHost, trackingProblem } from './host-tracking.ts';
import { otherWriter } from './other-writers.ts';
import { type FoundRam, type RamFile, trackRam } from './ram-files.ts';

const UNDER_KVM = 'it runs under KVM, and migrations.directUnderKvm is set to false on this host';

/** A `stream` result names the obstacle to the direct road, and the remedy if there is any. */
export async function memoryRoad(
  qmp: Pick<Qmp, 'ask'>,
  pid: number,
  ram: FoundRam,
  directUnderKvm: boolean,
): Promise<MemoryRoad> {
  // This comes first, because the setting is also why dwcp gave such a VM no shared RAM.
  if (!directUnderKvm && (await acceleratorOf(qmp)) === 'kvm') return stream(UNDER_KVM);
  if ('reason' in ram) return stream(`${ram.reason}; what gives it one: ${SHARED_RAM}`);
  const problem = trackingProblem(thisTrackingHost);
  if (problem !== null) return stream(`${problem.reason}. ${problem.fix}`);
  const writer = await otherWriter(qmp, pid, ram.files);
  if (writer !== null) return stream(writer);
  return tryTracking(pid, ram.files);
}

function stream(reason: string): MemoryRoad {
  return { road: 'stream', reason };
}

/** This QEMU may refuse what the host allows. The tracker is closed at once, so no tracking state stays in QEMU. */
function tryTracking(pid: number, files: readonly RamFile[]): MemoryRoad {
  try {
    const { region, tracker } = trackRam(pid, files);
    tracker.close();
    region.close();
    return { road: 'direct', reason: null };
  } catch (error) {
    if (!(error instanceof DwcpError)) throw error;
    return stream(`this host does not tell what QEMU writes: ${error.message}`);
  }
}
