/** QEMU's migration capabilities and parameters. They outlast a migration, and `savevm` and `loadvm` obey them too. */
import { z } from 'zod';
import { isRefusal } from '../../../protocols/qemu/machine.ts';
import type { Qmp } from '../qmp.ts';

export interface MigrationSettings {
  readonly capabilities: Readonly<Record<string, boolean>>;
  /** Only numbers, switches and texts. dwcp never changes the parameters that are lists. */
  readonly parameters: Readonly<Record<string, Parameter>>;
}

type Parameter = string | number | boolean;
type Asker = Pick<Qmp, 'ask'>;

const SETTINGS_MAX = 256;
const parameter = z.union([z.string().max(4096), z.number(), z.boolean()]);
const isBounded = (values: object): boolean => Object.keys(values).length <= SETTINGS_MAX;

export const settingsSchema: z.ZodType<MigrationSettings> = z.object({
  capabilities: z.record(z.string(), z.boolean()).refine(isBounded),
  parameters: z.record(z.string(), parameter).refine(isBounded),
});

export async function readSettings(qmp: Asker): Promise<MigrationSettings> {
  const [capabilities, parameters] = await Promise.all([
    qmp.ask<readonly { capability: string; state: boolean }[]>('query-migrate-capabilities'),
    qmp.ask<Record<string, Parameter>>('query-migrate-parameters'),
  ]);
  return {
    capabilities: Object.fromEntries(capabilities.map((each) => [each.capability, each.state])),
    parameters: filtered(parameters, (_, value) => typeof value !== 'object'),
  };
}

export async function setCapabilities(
  qmp: Asker,
  wanted: MigrationSettings['capabilities'],
): Promise<void> {
  const capabilities = Object.entries(wanted).map(([capability, state]) => ({ capability, state }));
  await qmp.ask('migrate-set-capabilities', { capabilities });
}

/**
 * Sets everything that this QEMU accepts. Settings from another host may ask for what this QEMU was built without, and
 * one such setting must not keep dwcp's own values in place.
 */
export async function applySettings(qmp: Asker, settings: MigrationSettings): Promise<void> {
  const { capabilities, parameters } = settings;
  const setParameters = (values: typeof parameters) => qmp.ask('migrate-set-parameters', values);
  const [hasCapabilities, hasParameters] = await Promise.all([
    isAccepted(setCapabilities(qmp, capabilities)),
    isAccepted(setParameters(parameters)),
  ]);
  for (const [name, value] of hasParameters ? [] : Object.entries(parameters)) {
    await isAccepted(setParameters({ [name]: value }));
  }
  if (hasCapabilities) return;
  const names = Object.keys(capabilities);
  await setCapabilities(qmp, Object.fromEntries(names.map((name) => [name, false])));
  // QEMU lists a capability before those that depend on it.
  for (const name of names.filter((each) => capabilities[each])) {
    await isAccepted(setCapabilities(qmp, { [name]: true }));
  }
}

export function filtered<T>(
  values: Readonly<Record<string, T>>,
  isKept: (name: string, value: T) => boolean,
): Record<string, T> {
  return Object.fromEntries(Object.entries(values).filter(([name, value]) => isKept(name, value)));
}

async function isAccepted(command: Promise<unknown>): Promise<boolean> {
  try {
    await command;
    return true;
  } catch (error) {
    if (isRefusal(error)) return false;
    throw error;
  }
}
