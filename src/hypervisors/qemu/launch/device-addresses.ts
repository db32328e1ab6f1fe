/**
 * Pins each device to its current bus address. QEMU gives a device without an address the first
 * free one, so after an unplug the remaining devices would shift on the destination and no longer
 * match the guest's state.
 */
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { deviceIdOf } from '../../vmm/definition.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { qomPathsByDeviceOption } from './device-paths.ts';
import { readDeviceSettings } from './plugged-devices.ts';

/** The address properties of PCI, SCSI, virtio-serial and memory devices. */
const ADDRESS_PROPERTIES: ReadonlySet<string> = new Set(['addr', 'scsi-id', 'lun', 'nr', 'slot']);

/** Adds each `-device`'s current address to its option. */
export function withDeviceAddresses(
  qmp: QmpClient,
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): Promise<readonly CommandOption[]> {
  return withAddressSettings(options, vm, async (path) => {
    const device = vm.devices.find((each) => each.path === path);
    const settings = device === undefined ? {} : (await readDeviceSettings(qmp, device)).settings;
    return Object.fromEntries(
      Object.entries(settings).filter(([key]) => ADDRESS_PROPERTIES.has(key)),
    );
  });
}

/**
 * Pins USB devices to their ports, using `info usb` because no property shows a port that QEMU
 * chose. Ports behind a hub are skipped, since QEMU may have added the hub itself.
 */
export async function withUsbPorts(
  qmp: QmpClient,
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): Promise<readonly CommandOption[]> {
  if (!vm.devices.some(({ type }) => type.startsWith('usb-'))) return options;
  const usbListing = await qmp.ask<string>('human-monitor-command', { 'command-line': 'info usb' });
  const rows = [...usbListing.matchAll(/, Port (\d+), .*, ID: (\S+)/g)];
  return withAddressSettings(options, vm, async (path) => {
    const port = rows.find(([, , id]) => id === deviceIdOf(path))?.[1];
    return port === undefined ? {} : { port };
  });
}

async function withAddressSettings(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
  readAddressSettings: (path: string) => Promise<Readonly<Record<string, unknown>>>,
): Promise<readonly CommandOption[]> {
  const paths = qomPathsByDeviceOption(options, vm);
  const changed: CommandOption[] = [];
  for (const option of options) {
    const path = paths.get(option);
    const addressSettings = path === undefined ? {} : await readAddressSettings(path);
    const value = String(OptionSettings.read(option.value ?? '', 'driver').with(addressSettings));
    changed.push(Object.keys(addressSettings).length === 0 ? option : { ...option, value });
  }
  return changed;
}
