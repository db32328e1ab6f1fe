/** Describes a running QEMU's command line, devices and process for its destination. */

import { resolve } from 'node:path';
import type { InspectedLaunch } from '../../../ports/qemu/launch-data.ts';
import { EMPTY_LAUNCH } from '../../../ports/vmm/launch-data.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { commandLine, workingDirectoryOf } from '../../process/find.ts';
import { readCommandLine } from '../../vmm/command-line.ts';
import { readDefinition, resolveImagePath } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { readRamBlocks } from '../checks/ram-blocks.ts';
import { confinementOf } from '../confinement/confinement.ts';
import { withCurrentVncEndpoints } from '../consoles/listening.ts';
import { lockedConsoleWarnings, withLockedConsoles } from '../consoles/passwords.ts';
import { filesCreatedByQemu } from '../host-files/created-files.ts';
import { permissionsOf } from '../host-files/directories.ts';
import { pidFileOf } from '../host-files/pid-file.ts';
import { portableArguments, requireArgumentLimits } from '../launch-arguments.ts';
import { hasOperatorMonitor, monitorLinkPaths } from '../monitors.ts';
import type { QemuRecord } from '../run-directory.ts';
import { destinationArguments } from './destination-arguments.ts';
import { mayWriteExternalStorage } from './external-storage.ts';
import type { NetworkBackend } from './networks.ts';

const UNSEEN_CHANGES_WARNING =
  "the VM has a monitor besides dwcp's: QEMU does not report set-action, set_link on some NICs, or an NBD server without exports, so repeat any of those at the destination";

/** The caller adds the CPU, the TPM, the taps, the disks and what a monitor has changed. */
export type LaunchParameters = Omit<
  InspectedLaunch,
  'cpu' | 'tpm' | 'attachments' | 'runTime' | 'bitmaps'
>;

/** The VM's record, with its configuration files expanded into `args`. */
export interface RecordWithNetworks extends QemuRecord {
  readonly networks: Promise<readonly NetworkBackend[]>;
}

export async function describeLaunch(
  qmp: QmpClient,
  pid: number,
  source: RecordWithNetworks,
  warnings: WarningCollector,
): Promise<LaunchParameters> {
  const workingDirectory = workingDirectoryOf(pid);
  const { args: argv, sharedDisks, monitors, pidFile: recordedPidFile } = source;
  const [vm, networks, ramBlocks] = await Promise.all([
    readDefinition(qmp, workingDirectory),
    source.networks,
    readRamBlocks(qmp),
  ]);
  const currentArgs = await destinationArguments({
    qmp,
    vm,
    args: argv,
    workingDirectory,
    networks,
    pid,
    warnings,
  });
  const mayHaveUnseenChanges = hasOperatorMonitor(
    monitors,
    readCommandLine(commandLine(pid).slice(1)),
  );
  // A password that was withdrawn there must not work again.
  const args = mayHaveUnseenChanges ? withLockedConsoles(currentArgs) : currentArgs;
  const confinement = await confinementOf(pid);
  const pidFile = pidFileOf(pid) ?? recordedPidFile;
  const files = [
    ...filesCreatedByQemu(args),
    ...monitorLinkPaths(monitors),
    confinement.root,
    pidFile,
  ];
  if (mayHaveUnseenChanges) warnings.warn(UNSEEN_CHANGES_WARNING);
  for (const warning of lockedConsoleWarnings(args)) warnings.warn(warning);
  const shared = sharedDisks.map((disk) => resolveImagePath(disk, workingDirectory));
  return {
    ...EMPTY_LAUNCH,
    args: requireArgumentLimits(portableArguments(await withCurrentVncEndpoints(qmp, args), null)),
    sharedDisks: shared,
    folder: workingDirectory,
    vm,
    monitors,
    confinement,
    pidFile,
    permissions: await permissionsOf(
      files.flatMap((file) => (file ? resolve(workingDirectory, file) : [])),
    ),
    ramBlocks,
    hasWritableDisks: mayWriteExternalStorage(args),
  };
}
