/** The paths of command-line devices in QEMU's object tree: by id, or else numbered in order of creation. */
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { driveSettings } from './drive-names.ts';

/**
 * Maps each `-device` option to the device's path in QEMU's object tree. A device without an id is
 * found by its creation order, and is omitted if the device at that position has another type.
 */
export function qomPathsByDeviceOption(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): ReadonlyMap<CommandOption, string> {
  const types = new Map(vm.devices.map(({ path, type }) => [path, type]));
  const paths = new Map<CommandOption, string>();
  const keyValueDevices: (readonly [CommandOption, string])[] = [];
  const jsonDevices: (readonly [CommandOption, string])[] = [];
  let virtioDriveCount = 0;
  for (const option of options) {
    if (driveSettings(option)?.get('if') === 'virtio') virtioDriveCount += 1;
    if (option.name !== 'device') continue;
    const value = option.value ?? '';
    const settings = OptionSettings.read(value, 'driver');
    const id = settings.get('id');
    if (id !== null) paths.set(option, `/machine/peripheral/${id}`);
    else
      (value.startsWith('{') ? jsonDevices : keyValueDevices).push([
        option,
        settings.get('driver') ?? '',
      ]);
  }
  // QEMU creates JSON devices last, after the implicit devices of `if=virtio` drives.
  const creationOrder = [
    ...keyValueDevices,
    ...Array.from({ length: virtioDriveCount }, () => null),
    ...jsonDevices,
  ];
  creationOrder.forEach((anonymousDevice, index) => {
    const path = `/machine/peripheral-anon/device[${index}]`;
    // Match the type by prefix, because QEMU expands an alias such as `virtio-blk` to
    // `virtio-blk-pci`.
    if (anonymousDevice !== null && types.get(path)?.startsWith(anonymousDevice[1]))
      paths.set(anonymousDevice[0], path);
  });
  return paths;
}
