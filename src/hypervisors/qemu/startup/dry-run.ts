/** The destination's part of a dry run. Only QEMU knows which files and devices a VM needs, so one is started and killed. */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { Target } from '../../../ports/vmm/disk-images.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { Remarks } from '../../../ports/warnings.ts';
import { readRemarks } from '../../../protocols/migration/remarks.ts';
import { promised } from '../../../util/promised.ts';
import { lacksMemory } from '../../free-memory.ts';
import { ownTurn } from '../../own-turn.ts';
import { isAlive, pollUntil } from '../../process-fence.ts';
import { checkTargets } from '../../vmm/disks/check-targets.ts';
import { requireNeeds } from '../../vmm/host/needs.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { makeRunDirectory, removeRunDirectory } from '../../vmm/run-directory.ts';
import { canBeTried } from '../host-files/trial-options.ts';
import { startDestination, type WaitingQemu } from '../incoming/start.ts';
import { readDestinationTerms } from '../launch/destination-terms.ts';
import { checkArrivingFiles } from './allowed-files.ts';
import type { QemuHost } from './destination.ts';
import { killAll } from './managed.ts';
import { filesToArrive } from './needed-files.ts';
import { RealSlot } from './slot.ts';
import { withTrialImages } from './trial-images.ts';

const QUIT_TIMEOUT_MS = 3_000;

/**
 * Throws the error that a real incoming migration of this VM would fail with. Leaves no process or
 * file behind.
 */
export async function checkDestination(
  host: QemuHost,
  description: GuestDescription,
  mayPostcopy: boolean,
  reserved: readonly Target[] = [],
): Promise<Remarks | null> {
  await ownTurn();
  checkArrivingFiles(host, description);
  const { args } = readDestinationTerms(description.launch);
  const refusal = lacksMemory(description.name, ramParts(args, null), host);
  if (refusal !== null) throw refusal;
  await requireNeeds(filesToArrive(description), 'check');
  const diskSpace = await checkTargets(host.dataDir, description, reserved);
  const runDirectory = makeRunDirectory(host.dataDir);
  let opened: RealSlot | null = null;
  try {
    const terms = readDestinationTerms(await withTrialImages(host, description, runDirectory));
    const slot = new RealSlot({
      host,
      description,
      terms,
      runDirectory,
      former: null,
      mayPostcopy,
      isTrial: true,
    });
    opened = slot;
    if (!canBeTried(terms.args)) return await slot.checkWithoutQemu();
    const wishes = { isDirectOffered: slot.isDirectOffered, mayPostcopy, hasDigestKey: true };
    const { guest } = await promised<WaitingQemu>((done) =>
      startDestination({ slot, wishes }, done),
    );
    if (guest.process.storage.hasCephClient()) await quit(guest.process);
    guest.detach();
    return diskSpace === null ? slot.remarks : { ...readRemarks(slot.remarks), diskSpace };
  } finally {
    opened?.close();
    await killAll(runDirectory);
    removeRunDirectory(runDirectory);
  }
}

/** Ceph would wait for a killed client in the switchover of the migration that follows. */
function quit(qemu: QemuProcess): Promise<unknown> {
  qemu.execute('quit', {}, () => {});
  const gone = { holds: () => !isAlive(qemu.reference), isPossible: () => true };
  const limit = { timeoutMs: QUIT_TIMEOUT_MS, complaint: 'QEMU did not quit' };
  return new Promise((resolve) => pollUntil(gone, limit, resolve));
}
