/** The destination's part of a dry run. Only QEMU knows which files and devices a VM needs, so one is started and killed. */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { TargetImage } from '../../../ports/vmm/disk-images.ts';
import type { QemuProcess } from '../../../ports/vmm/process.ts';
import type { MigrationWarnings } from '../../../ports/warnings.ts';
import { sanitizeWarnings, WarningCollector } from '../../../protocols/migration/warnings.ts';
import { toPromise } from '../../../util/promised.ts';
import { awaitOwnEventLoopTurn } from '../../host/own-turn.ts';
import { isAlive, pollUntil } from '../../process/control.ts';
import { checkTargets } from '../../vmm/disks/check-targets.ts';
import { memoryShortageError } from '../../vmm/host/free-memory.ts';
import { requireHostNeedsMet } from '../../vmm/host/needs.ts';
import { ramParts } from '../../vmm/ram-arguments.ts';
import { makeRunDirectory, removeRunDirectory } from '../../vmm/run-directory.ts';
import { supportsDryRun } from '../host-files/dry-run-arguments.ts';
import { startDestination, type WaitingQemu } from '../incoming/start.ts';
import { destinationParametersOf } from '../launch/destination-parameters.ts';
import { checkIncomingVmFilesAllowed } from './allowed-files.ts';
import type { QemuHostSettings } from './destination.ts';
import { withDryRunImages } from './dry-run-images.ts';
import { allowedPidAndMonitorFiles } from './host-needs.ts';
import { killRunProcesses } from './managed.ts';
import { filesNeededOnArrival } from './needed-files.ts';
import { RealDestinationSlot } from './slot.ts';

const QUIT_TIMEOUT_MS = 3_000;

/**
 * Throws the error that a real incoming migration of this VM would fail with. Leaves no process or
 * file behind.
 */
export async function checkDestination(
  host: QemuHostSettings,
  description: GuestDescription<QemuLaunch>,
  mayPostcopy: boolean,
  reservedTargets: readonly TargetImage[] = [],
): Promise<MigrationWarnings | null> {
  await awaitOwnEventLoopTurn();
  await checkIncomingVmFilesAllowed(host, description);
  const { args } = destinationParametersOf(description.launch);
  const refusal = memoryShortageError(description.name, ramParts(args, null), host);
  if (refusal !== null) throw refusal;
  await requireHostNeedsMet(filesNeededOnArrival(description.launch), 'check');
  const diskSpace = await checkTargets(host.dataDir, description, reservedTargets);
  const runDirectory = makeRunDirectory(host.dataDir);
  let openedSlot: RealDestinationSlot | null = null;
  try {
    const parameters = destinationParametersOf(
      await withDryRunImages(host, description, runDirectory),
    );
    const warnings = new WarningCollector();
    const files = await allowedPidAndMonitorFiles(
      description.name,
      parameters,
      host.qemu.allow,
      warnings,
    );
    const slot = new RealDestinationSlot({
      host,
      description,
      parameters,
      files,
      warnings,
      runDirectory,
      former: null,
      mayPostcopy,
      isDryRun: true,
    });
    openedSlot = slot;
    if (!supportsDryRun(parameters.args)) return await slot.checkWithoutQemu();
    const dataPathOptions = {
      isDirectOffered: slot.isDirectOffered,
      mayPostcopy,
    };
    const { guest } = await toPromise<WaitingQemu>((done) =>
      startDestination({ slot, dataPathOptions }, done),
    );
    if (guest.process.storage.hasCephClient()) await quitQemu(guest.process);
    guest.detach();
    return diskSpace === null ? slot.warnings : { ...sanitizeWarnings(slot.warnings), diskSpace };
  } finally {
    openedSlot?.close();
    await killRunProcesses(runDirectory);
    await removeRunDirectory(runDirectory);
  }
}

/** Ceph would wait for a killed client in the switchover of the migration that follows. */
function quitQemu(qemu: QemuProcess): Promise<unknown> {
  qemu.execute('quit', {}, () => {});
  const exitCondition = {
    isSatisfied: () => !isAlive(qemu.reference),
    canStillSucceed: () => true,
  };
  const limit = { timeoutMs: QUIT_TIMEOUT_MS, timeoutMessage: 'QEMU did not quit' };
  return new Promise((resolve) => pollUntil(exitCondition, limit, resolve));
}
