/** Command-line options for hot-plugged devices, rebuilt from their properties in QEMU. */

import type { DeviceDefinition } from '../../../ports/vmm/definition.ts';
import { nullIfQemuRefused } from '../../../protocols/vmm/machine.ts';
import { DwcpError } from '../../../util/errors.ts';
import type { CommandOption } from '../../vmm/command-line.ts';
import { deviceIdOf } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { memoryBackendOption } from './plugged-memory.ts';

interface DeviceProperty {
  readonly name: string;
  readonly type: string;
  readonly 'default-value'?: unknown;
}

export interface PluggedDevice {
  readonly device: DeviceDefinition;
  readonly bus: string | null;
  readonly settings: Readonly<Record<string, unknown>>;
  /** The ids of the objects that `settings` links to. */
  readonly linkedObjectIds: readonly string[];
}

/** Properties that QEMU derives from the disk, the memory or the guest, and that must not be set. */
const QEMU_DERIVED_PROPERTIES: ReadonlySet<string> = new Set([
  ...['cyls', 'heads', 'secs', 'size'],
  ...['attached', 'guest-stats'],
]);
/** The only properties that differ between the processors of a VM. */
const CPU_TOPOLOGY_PROPERTY = /^(?:socket|die|module|core|thread|node)-id$/;
/** Devices that add guest RAM. Other devices with a memory backend share that memory outside the VM. */
const MEMORY_MODULE_TYPES: ReadonlySet<string> = new Set(['pc-dimm', 'virtio-mem-pci']);
const QOM_OBJECTS_PREFIX = '/objects/';

export async function isHotPlugged(qmp: QmpClient, { path }: DeviceDefinition): Promise<boolean> {
  return qmp.ask<boolean>('qom-get', { path, property: 'hotplugged' });
}

export async function readDeviceSettings(
  qmp: QmpClient,
  device: DeviceDefinition,
): Promise<PluggedDevice> {
  const { path, type } = device;
  const getProperty = (property: string): Promise<unknown> =>
    qmp.ask('qom-get', { path, property });
  const all = await qmp.ask<readonly DeviceProperty[]>('device-list-properties', {
    typename: type,
  });
  const properties = isProcessor(device)
    ? all.filter(({ name }) => CPU_TOPOLOGY_PROPERTY.test(name))
    : all;
  const settings: Record<string, unknown> = {};
  const objects: string[] = [];
  // An unreadable property is left unset.
  const values = await Promise.all(
    properties.map(({ name }) => getProperty(name).catch(nullIfQemuRefused)),
  );
  properties.forEach((property, index) => {
    const value = deviceOptionValueOf(property, values[index]);
    if (value === undefined) return;
    settings[property.name] = value;
    if (property.type.startsWith('link<')) objects.push(String(value));
  });
  const bus = (await getProperty('parent_bus')) as string;
  return { device, bus: bus === '' ? null : bus, settings, linkedObjectIds: objects };
}

/** A property's value in `-device` syntax. Undefined when the property should be omitted. */
function deviceOptionValueOf(property: DeviceProperty, value: unknown): unknown {
  const { name, type } = property;
  if (value === null || value === property['default-value'] || QEMU_DERIVED_PROPERTIES.has(name))
    return undefined;
  if (type.startsWith('child<') || type === 'busnr') return undefined;
  // An empty `romfile` is kept, because omitting the property would load the default ROM.
  if (value === '' && name !== 'romfile') return undefined;
  if (Array.isArray(value) && value.length === 0) return undefined;
  if (name === 'addr' && type !== 'uint64') return formatPciAddress(Number(value));
  if (!type.startsWith('link<')) return value;
  return String(value).startsWith(QOM_OBJECTS_PREFIX)
    ? String(value).slice(QOM_OBJECTS_PREFIX.length)
    : undefined;
}

function formatPciAddress(address: number): string {
  return `0x${(address >> 3).toString(16)}.${address & 7}`;
}

export function deviceOption({ device, bus, settings }: PluggedDevice): CommandOption {
  const id = deviceIdOf(device.path);
  const value = {
    driver: device.type,
    ...(id === device.path ? {} : { id }),
    ...(bus === null ? {} : { bus: bus.slice(bus.lastIndexOf('/') + 1) }),
    ...settings,
  };
  return { name: 'device', value: JSON.stringify(value) };
}

/** Sorts parents first, because a hot-plugged device may provide the bus of another device. */
export function sortParentsFirst(plugged: readonly PluggedDevice[]): readonly PluggedDevice[] {
  const depth = ({ bus }: PluggedDevice): number => {
    const parentDevice = plugged.find(({ device }) => bus?.startsWith(`${device.path}/`) === true);
    return parentDevice === undefined ? 0 : depth(parentDevice) + 1;
  };
  return [...plugged].sort((one, other) => depth(one) - depth(other));
}

function isProcessor({ type }: DeviceDefinition): boolean {
  return type.endsWith('-cpu');
}

/** The backends of hot-plugged memory modules. `configuredIds` has the ids already on the command line. */
export async function memoryModuleBackendOptions(
  qmp: QmpClient,
  plugged: readonly PluggedDevice[],
  configuredIds: ReadonlySet<string>,
): Promise<readonly CommandOption[]> {
  const modules = plugged.filter(({ device }) => MEMORY_MODULE_TYPES.has(device.type));
  const options: CommandOption[] = [];
  for (const id of modules
    .flatMap(({ linkedObjectIds }) => linkedObjectIds)
    .filter((each) => !configuredIds.has(each))) {
    const type = await qmp.ask<string>('qom-get', {
      path: `${QOM_OBJECTS_PREFIX}${id}`,
      property: 'type',
    });
    options.push(await memoryBackendOption(qmp, id, type));
  }
  return options;
}

/** Throws `ERR_DWCP_UNSUPPORTED` for a device without a bus, except processors and memory modules. */
export function refuseBuslessDevice({ device, bus }: PluggedDevice): void {
  if (bus !== null || isProcessor(device) || MEMORY_MODULE_TYPES.has(device.type)) return;
  const what = `${deviceIdOf(device.path)} (${device.type}) was plugged in while the VM ran, and such a device cannot be migrated`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: `Unplug it with device_del ${deviceIdOf(device.path)}, or restart the VM with it on its command line.`,
  });
}
