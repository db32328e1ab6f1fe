/** Brings a source's run-time settings to the destination QEMU, and names those that differ. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import { DwcpError } from '../../../util/errors.ts';
import { readDevices } from '../../vmm/inventory.ts';
import { JITLESS_PARSE_OPTIONS } from '../../vmm/parse-options.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { readBlocks, readNodes } from './blocks.ts';
import { readObjects } from './objects.ts';
import {
  deviceSettings,
  IO_LIMIT,
  mediumSettings,
  objectSettings,
  type Setting,
  slotSettings,
  thresholdSettings,
} from './settings.ts';

const schema = z
  .array(z.object({ name: z.string(), value: z.unknown(), isVital: z.boolean().optional() }))
  .max(4096);

export type SourceSettings = readonly {
  readonly name: string;
  readonly value?: unknown;
  readonly isVital?: boolean | undefined;
}[];

/** Null if the source runs an older release, which sends none. Throws if they are malformed. */
export function asSourceSettings(value: unknown): SourceSettings | null {
  if (value === undefined) return null;
  const checked = schema.safeParse(value, JITLESS_PARSE_OPTIONS);
  if (checked.success) return checked.data;
  throw new DwcpError('ERR_DWCP_PROTOCOL', "the source sent the VM's settings in an unknown form", {
    hint: 'Check that both hosts run compatible releases of dwcp.',
  });
}

async function readSettings(qmp: QmpClient): Promise<readonly Setting[]> {
  const [blocks, nodes, objects, devices, slots] = await Promise.all([
    readBlocks(qmp),
    readNodes(qmp),
    readObjects(qmp),
    readDevices(qmp),
    slotSettings(qmp),
  ]);
  return [
    ...slots,
    ...mediumSettings(blocks),
    ...thresholdSettings(nodes, blocks),
    ...(await objectSettings(qmp, objects)),
    ...(await deviceSettings(qmp, devices)),
  ];
}

/** The source's part. */
export async function describeSettings(
  qmp: QmpClient,
  args: readonly string[],
  warnings: WarningCollector,
): Promise<SourceSettings> {
  const settings = (await readSettings(qmp)).filter(isSet);
  const names = settings.flatMap(({ name, set }) => (set === undefined ? [] : [name]));
  // An older destination has what is on the command line, which may or may not be the same.
  const isLimited = args.some((arg) => /throttling|\b(?:iops|bps)/.test(arg));
  const limit = isLimited ? undefined : names.find((name) => name.startsWith(IO_LIMIT));
  const some = `${names.slice(0, 4).join(', ')}${names.length > 4 ? ' and more' : ''}`;
  if (limit !== undefined) warnings.expect('settings', limit, 'refuse');
  else if (names.length > 0) warnings.expect('settings', `any run-time change to ${some}`, 'warn');
  return settings.map(({ name, value, isVital }) => ({ name, value, ...(isVital && { isVital }) }));
}

/** The destination's part. Throws `ERR_DWCP_INCOMPATIBLE` if a vital setting stays different. */
export async function adoptSettings(
  qmp: QmpClient,
  sourceSettings: SourceSettings,
  warnings: WarningCollector,
  before: QmpClient,
): Promise<void> {
  let differences = differencesBetween(sourceSettings, await readSettings(before));
  // Unset all first, because two devices cannot have the same boot index even for a moment.
  const commands = [
    ...differences.flatMap(({ own }) =>
      own?.unset === undefined ? [] : (own.set?.(own.unset) ?? []),
    ),
    ...differences.flatMap(({ own, wanted }) => own?.set?.(wanted) ?? []),
  ];
  // What QEMU refuses shows as a difference.
  for (const { command, args } of commands) await qmp.ask(command, args).catch(() => {});
  if (commands.length > 0)
    differences = differencesBetween(sourceSettings, await readSettings(qmp));
  for (const { name, wanted, own, isVital } of differences) {
    const localValueText = own === undefined ? 'missing' : textOf(own.value);
    const what = `${name} is ${textOf(wanted)} at the source and ${localValueText} at the destination`;
    if (isVital) {
      throw new DwcpError('ERR_DWCP_INCOMPATIBLE', `the VM would not arrive as it is: ${what}`, {
        hint: 'Undo that change at the source, or restart the VM with it on its command line.',
      });
    }
    warnings.warn(what);
  }
}

interface Difference {
  readonly name: string;
  readonly wanted: unknown;
  readonly own: Setting | undefined;
  readonly isVital: boolean;
}

function differencesBetween(
  sourceSettings: SourceSettings,
  actualSettings: readonly Setting[],
): readonly Difference[] {
  const localSettings = new Map(actualSettings.map((setting) => [setting.name, setting]));
  const names = new Set(sourceSettings.map(({ name }) => name));
  const localOnlySettings = actualSettings.filter(
    ({ name, unset }) => unset !== undefined && !names.has(name),
  );
  return [...sourceSettings, ...localOnlySettings.map((own) => ({ ...own, value: own.unset }))]
    .map(({ name, value, isVital = false }) => ({
      name,
      wanted: value,
      own: localSettings.get(name),
      isVital,
    }))
    .filter(({ wanted, own }) => !isDeepStrictEqual(wanted, own?.value));
}

export function isSet({ value, unset }: Setting): boolean {
  return !isDeepStrictEqual(value, unset);
}

function textOf(value: unknown): string {
  return typeof value === 'string' ? value : JSON.stringify(value);
}
