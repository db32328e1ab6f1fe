/**
 * Everything that was changed through a monitor since the VM started. What an option can express
 * goes onto the destination's command line. The rest is set there by QMP, or named.
 */
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { type CommandOption, readCommandLine } from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { checkBitmapDisks, chooseBitmapsToMigrate } from './bitmaps.ts';
import { queryBlockDevices } from './blocks.ts';
import { withCurrentChardevs } from './chardevs.ts';
import { applySourceSettings, describeSettings } from './compare.ts';
import { withCurrentObjects } from './objects.ts';
import { readUserNetworks, withCurrentForwards } from './port-forwards.ts';
import type { RunningVm } from './running-vm.ts';
import { reportUnmigratedFeatures } from './unmigrated-features.ts';
import { readWatchedVmConfig } from './watch.ts';
import { withWriteCache } from './write-cache.ts';

/** `options` has the VM's devices and drives as they are now, and `configured` as they were at first. */
export async function withRunTimeOptions(
  options: readonly CommandOption[],
  configured: readonly CommandOption[],
  source: RunningVm,
): Promise<readonly CommandOption[]> {
  const [blocks, networks] = await Promise.all([
    queryBlockDevices(source.qmp),
    readUserNetworks(source.qmp),
  ]);
  const updatedOptions = withCurrentForwards(withWriteCache(options, configured, blocks), networks);
  // Objects come first, because they may use chardevs.
  return withCurrentChardevs(await withCurrentObjects(updatedOptions, source), source);
}

/** The source's additions to the launch data. */
export async function describeRunTimeState(
  source: RunningVm,
  { vm, args }: { readonly vm: LiveVmDefinition; readonly args: readonly string[] },
  copied: readonly CopiedDisk[],
): Promise<Pick<QemuLaunch, 'watched' | 'runTime' | 'bitmaps'>> {
  const { qmp, warnings } = source;
  const options = readCommandLine(args);
  const mergedBackingFiles = vm.drives.flatMap(({ medium }) =>
    copied.some(({ file }) => file === medium?.file) ? (medium?.backingFiles ?? []) : [],
  );
  const [watchedVmConfig, runTimeSettings, bitmaps] = await Promise.all([
    readWatchedVmConfig(qmp),
    describeSettings(qmp),
    chooseBitmapsToMigrate({ qmp, options, copied, mergedBackingFiles, warnings }),
    reportUnmigratedFeatures(source, vm.devices, options),
  ]);
  return { watched: watchedVmConfig, runTime: runTimeSettings, bitmaps };
}

/**
 * Gives a destination QEMU what `describeRunTimeState` found. Throws if it cannot take it.
 * `qmpSnapshot` may be a snapshot, and is asked only for the state before any change.
 */
export async function applyRunTimeState(
  qmp: QmpClient,
  launch: QemuLaunch,
  warnings: WarningCollector,
  qmpSnapshot: QmpClient = qmp,
): Promise<void> {
  await applySourceSettings(qmp, launch.runTime, warnings, qmpSnapshot);
  await checkBitmapDisks(qmp, launch.bitmaps);
}
