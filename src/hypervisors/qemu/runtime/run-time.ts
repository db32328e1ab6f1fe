/**
 * Everything that was changed through a monitor since the VM started. What an option can express
 * goes onto the destination's command line. The rest is set there by QMP, or named.
 */
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { parseCarriedBitmaps } from '../../../protocols/qemu/source/carried-bitmaps.ts';
import { type CommandOption, readCommandLine } from '../../vmm/command-line.ts';
import type { VmDefinition } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { checkBitmapDisks, chooseBitmaps } from './bitmaps.ts';
import { readBlocks } from './blocks.ts';
import { withChardevs } from './chardevs.ts';
import { adoptSettings, asSourceSettings, describeSettings } from './compare.ts';
import { withObjects } from './objects.ts';
import { readUserNetworks, withForwards } from './port-forwards.ts';
import type { RunningVm } from './running-vm.ts';
import { reportUnmigratedFeatures } from './unmigrated-features.ts';
import { readWatchedState } from './watch.ts';
import { withWriteCache } from './write-cache.ts';

type Launch = Readonly<Record<string, unknown>>;

/** `options` has the VM's devices and drives as they are now, and `configured` as they were at first. */
export async function withRunTimeOptions(
  options: readonly CommandOption[],
  configured: readonly CommandOption[],
  source: RunningVm,
): Promise<readonly CommandOption[]> {
  const [blocks, networks] = await Promise.all([
    readBlocks(source.qmp),
    readUserNetworks(source.qmp),
  ]);
  const changed = withForwards(withWriteCache(options, configured, blocks), networks);
  // Objects come first, because they may use chardevs.
  return withChardevs(await withObjects(changed, source), source);
}

/** The source's additions to the launch data. */
export async function describeRunTime(
  source: RunningVm,
  { vm, args }: { readonly vm: VmDefinition; readonly args: readonly string[] },
  copied: readonly CopiedDisk[],
): Promise<Launch> {
  const { qmp, warnings } = source;
  const options = readCommandLine(args);
  const merged = vm.drives.flatMap(({ medium }) =>
    copied.some(({ file }) => file === medium?.file) ? (medium?.backingFiles ?? []) : [],
  );
  const [watched, runTime, bitmaps] = await Promise.all([
    readWatchedState(qmp),
    describeSettings(qmp, args, warnings),
    chooseBitmaps({ qmp, options, copied, merged, warnings }),
    reportUnmigratedFeatures(source, vm.devices, options),
  ]);
  return { watched, runTime, bitmaps };
}

/**
 * Gives a destination QEMU what `describeRunTime` found. Throws if it cannot take it. `before` may
 * be a snapshot, and is asked only for the state before any change.
 */
export async function adoptRunTime(
  qmp: QmpClient,
  launch: Launch,
  warnings: WarningCollector,
  before: QmpClient = qmp,
): Promise<void> {
  const sourceSettings = asSourceSettings(launch['runTime']);
  if (sourceSettings !== null) await adoptSettings(qmp, sourceSettings, warnings, before);
  await checkBitmapDisks(qmp, parseCarriedBitmaps(launch));
}
