/** Brings a source's run-time settings to the destination QEMU, and names those that differ. */

import { isDeepStrictEqual } from 'node:util';
import type { SourceSettings } from '../../../ports/qemu/launch-data.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readDevices } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { queryBlockDevices, queryBlockNodes } from './blocks.ts';
import { readObjects } from './objects.ts';
import {
  deviceSettings,
  driveIoSettings,
  objectSettings,
  pciSlotSettings,
  type RunTimeSetting,
  writeThresholdSettings,
} from './settings.ts';

async function readSettings(qmp: QmpClient): Promise<readonly RunTimeSetting[]> {
  const [blocks, nodes, objects, devices, slotSettings] = await Promise.all([
    queryBlockDevices(qmp),
    queryBlockNodes(qmp),
    readObjects(qmp),
    readDevices(qmp),
    pciSlotSettings(qmp),
  ]);
  return [
    ...slotSettings,
    ...driveIoSettings(blocks),
    ...writeThresholdSettings(nodes, blocks),
    ...(await objectSettings(qmp, objects)),
    ...(await deviceSettings(qmp, devices)),
  ];
}

/** The source's part. */
export async function describeSettings(qmp: QmpClient): Promise<SourceSettings> {
  const settings = (await readSettings(qmp)).filter(differsFromDefault);
  return settings.map(({ name, value, isVital }) => ({ name, value, ...(isVital && { isVital }) }));
}

/** The destination's part. Throws `ERR_DWCP_INCOMPATIBLE` if a vital setting stays different. */
export async function applySourceSettings(
  qmp: QmpClient,
  sourceSettings: SourceSettings,
  warnings: WarningCollector,
  qmpSnapshot: QmpClient,
): Promise<void> {
  let differences = differencesBetween(sourceSettings, await readSettings(qmpSnapshot));
  // Unset all first, because two devices cannot have the same boot index even for a moment.
  const commands = [
    ...differences.flatMap(({ localSetting }) =>
      localSetting?.unset === undefined ? [] : (localSetting.set?.(localSetting.unset) ?? []),
    ),
    ...differences.flatMap(
      ({ localSetting, sourceValue }) => localSetting?.set?.(sourceValue) ?? [],
    ),
  ];
  // What QEMU refuses shows as a difference.
  for (const { command, args } of commands) await qmp.ask(command, args).catch(() => {});
  if (commands.length > 0)
    differences = differencesBetween(sourceSettings, await readSettings(qmp));
  for (const { name, sourceValue, localSetting, isVital } of differences) {
    const localValueText =
      localSetting === undefined ? 'missing' : formatSettingValue(localSetting.value);
    const what = `${name} is ${formatSettingValue(sourceValue)} at the source and ${localValueText} at the destination`;
    if (isVital) {
      throw new DwcpError('ERR_DWCP_INCOMPATIBLE', `the VM would not arrive as it is: ${what}`, {
        hint: 'Undo that change at the source, or restart the VM with it on its command line.',
      });
    }
    warnings.warn(what);
  }
}

interface SettingDifference {
  readonly name: string;
  readonly sourceValue: unknown;
  readonly localSetting: RunTimeSetting | undefined;
  readonly isVital: boolean;
}

function differencesBetween(
  sourceSettings: SourceSettings,
  actualSettings: readonly RunTimeSetting[],
): readonly SettingDifference[] {
  const localSettings = new Map(actualSettings.map((setting) => [setting.name, setting]));
  const names = new Set(sourceSettings.map(({ name }) => name));
  const localOnlySettings = actualSettings.filter(
    ({ name, unset }) => unset !== undefined && !names.has(name),
  );
  return [...sourceSettings, ...localOnlySettings.map((own) => ({ ...own, value: own.unset }))]
    .map(({ name, value, isVital = false }) => ({
      name,
      sourceValue: value,
      localSetting: localSettings.get(name),
      isVital,
    }))
    .filter(
      ({ sourceValue, localSetting }) => !isDeepStrictEqual(sourceValue, localSetting?.value),
    );
}

export function differsFromDefault({ value, unset }: RunTimeSetting): boolean {
  return !isDeepStrictEqual(value, unset);
}

function formatSettingValue(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}
