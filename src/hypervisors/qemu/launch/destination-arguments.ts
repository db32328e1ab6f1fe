/**
 * Builds the destination's command line: the VM's original arguments plus every change made at run
 * time. A change that no argument can express is refused, and named, before anything is copied.
 */

import type {
  DeviceDefinition,
  LiveVmDefinition,
  MediumDefinition,
} from '../../../ports/vmm/definition.ts';
import type { WarningCollector } from '../../../protocols/migration/warnings.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { withRunTimeOptions } from '../runtime/run-time.ts';
import { isNamedInOptions, runningVm } from '../runtime/running-vm.ts';
import { withCurrentBlockNodes } from './block-nodes.ts';
import { withDefaultDevices } from './default-devices.ts';
import { withDeviceAddresses, withUsbPorts } from './device-addresses.ts';
import { qomPathsByDeviceOption } from './device-paths.ts';
import { withCurrentDriveMedia } from './drives.ts';
import { withGenerationId } from './generation-id.ts';
import { hotPluggedNetdevOption, type NetworkBackend } from './networks.ts';
import { withoutDropCacheSetting } from './page-cache.ts';
import {
  deviceOption,
  isHotPlugged,
  memoryModuleBackendOptions,
  type PluggedDevice,
  readDeviceSettings,
  refuseBuslessDevice,
  sortParentsFirst,
} from './plugged-devices.ts';

export interface DestinationArgumentInputs {
  readonly qmp: QmpClient;
  readonly vm: LiveVmDefinition;
  /** The arguments that started the VM. */
  readonly args: readonly string[];
  /** The directory against which relative paths resolve. */
  readonly workingDirectory: string;
  readonly networks: readonly NetworkBackend[];
  readonly pid: number;
  readonly warnings: WarningCollector;
}

export async function destinationArguments(inputs: DestinationArgumentInputs): Promise<string[]> {
  const { qmp, vm, args, workingDirectory } = inputs;
  const hotPluggedDefinitions: DeviceDefinition[] = [];
  for (const device of vm.devices)
    if (await isHotPlugged(qmp, device)) hotPluggedDefinitions.push(device);
  const configured = readCommandLine(args).map(withoutDropCacheSetting);
  const stillPluggedOptions = withoutUnpluggedDevices(configured, vm, hotPluggedDefinitions);
  const coldPluggedOptions =
    stillPluggedOptions.length < configured.length
      ? await withDeviceAddresses(qmp, stillPluggedOptions, vm)
      : stillPluggedOptions;
  const hotPluggedDevices: PluggedDevice[] = [];
  for (const device of hotPluggedDefinitions)
    hotPluggedDevices.push(await readDeviceSettings(qmp, device));
  hotPluggedDevices.forEach(refuseBuslessDevice);
  const networks = withCurrentNetdevs(coldPluggedOptions, hotPluggedDevices, inputs);
  const objects = await memoryModuleBackendOptions(
    qmp,
    hotPluggedDevices,
    optionIdsOf(coldPluggedOptions, 'object', 'qom-type'),
  );
  const optionsWithPluggedDevices = [
    ...networks,
    ...objects,
    ...sortParentsFirst(hotPluggedDevices).map(deviceOption),
  ];
  const optionsWithUsbPorts = await withUsbPorts(qmp, optionsWithPluggedDevices, vm);
  const devices = await withDevicesOnCurrentNodes(
    await withGenerationId(qmp, optionsWithUsbPorts, vm),
    vm,
  );
  const all = withDefaultDevices(
    withCurrentDriveMedia(devices, vm, workingDirectory),
    configured,
    vm,
  );
  warnOfNetdevsLeftBehind(all, inputs);
  const current = await withRunTimeOptions(
    all,
    configured,
    runningVm(qmp, inputs.pid, inputs.warnings),
  );
  return writeCommandLine(withVersionedMachineType(current, vm.machine));
}

/** A backend that was added at run time is recreated only for its NIC. */
function warnOfNetdevsLeftBehind(
  options: readonly CommandOption[],
  inputs: DestinationArgumentInputs,
): void {
  for (const { id, type } of inputs.networks) {
    if (/^(?:#|__org)/.test(id) || isNamedInOptions(id, options)) continue;
    inputs.warnings.warn(`network ${id} (${type}) was added while the VM ran, and is left behind`);
  }
}

function optionIdsOf(
  options: readonly CommandOption[],
  name: string,
  impliedKey: string,
): ReadonlySet<string> {
  const values = options.flatMap((option) => (option.name === name ? [option.value ?? ''] : []));
  return new Set(values.flatMap((value) => OptionSettings.read(value, impliedKey).get('id') ?? []));
}

/** Drops unplugged devices, even when a hot-plugged device has reused the id. */
function withoutUnpluggedDevices(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
  hotPluggedDefinitions: readonly DeviceDefinition[],
): readonly CommandOption[] {
  const paths = qomPathsByDeviceOption(options, vm);
  const coldPluggedDevices = vm.devices.filter((device) => !hotPluggedDefinitions.includes(device));
  const coldPluggedQomPaths = new Set(coldPluggedDevices.map(({ path }) => path));
  return options.filter((option) => {
    const path = paths.get(option);
    return path === undefined || coldPluggedQomPaths.has(path);
  });
}

/** Drops removed network backends and adds the backends of hot-plugged NICs. */
function withCurrentNetdevs(
  options: readonly CommandOption[],
  hotPluggedDevices: readonly PluggedDevice[],
  { networks, pid }: DestinationArgumentInputs,
): readonly CommandOption[] {
  const configured = optionIdsOf(options, 'netdev', 'type');
  const remainingOptions = options.filter(({ name, value }) => {
    const id = name === 'netdev' ? OptionSettings.read(value ?? '', 'type').get('id') : null;
    return id === null || networks.some((network) => network.id === id);
  });
  const missingNetdevIds = hotPluggedDevices.flatMap(({ settings }) => {
    const id = settings['netdev'];
    return typeof id === 'string' && !configured.has(id) ? [id] : [];
  });
  return [
    ...remainingOptions,
    ...missingNetdevIds.map((id) => hotPluggedNetdevOption(id, networks, pid)),
  ];
}

/** Points each device at its current block node, which a snapshot may have changed. */
async function withDevicesOnCurrentNodes(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): Promise<readonly CommandOption[]> {
  const paths = qomPathsByDeviceOption(options, vm);
  const drives = vm.drives.filter(({ name }) => name.startsWith('/'));
  const nodes = new Map<string, MediumDefinition>();
  for (const { medium } of drives) {
    if (medium !== null && !hasGeneratedNodeName(medium)) nodes.set(medium.nodeName, medium);
  }
  const repointedOptions = options.map((option) => {
    const path = paths.get(option);
    const drive = drives.find(({ name }) => name === path || name.startsWith(`${path}/`));
    if (drive === undefined) return option;
    const settings = OptionSettings.read(option.value ?? '', 'driver');
    const node = drive.medium === null ? null : ensureNodeName(drive.medium, nodes);
    if (settings.get('drive') === node) return option;
    return { name: 'device', value: String(settings.with({ drive: node })) };
  });
  return withCurrentBlockNodes(repointedOptions, nodes);
}

/**
 * Gives the medium a usable node name, because QEMU's generated names are invalid on a command
 * line.
 */
function ensureNodeName(medium: MediumDefinition, nodes: Map<string, MediumDefinition>): string {
  if (!hasGeneratedNodeName(medium)) return medium.nodeName;
  let count = 0;
  while (nodes.has(`dwcp-${count}`)) count += 1;
  nodes.set(`dwcp-${count}`, medium);
  return `dwcp-${count}`;
}

function hasGeneratedNodeName({ nodeName }: MediumDefinition): boolean {
  return nodeName.startsWith('#');
}

/** Pins the versioned machine type, because an alias such as `q35` differs between QEMU releases. */
function withVersionedMachineType(
  options: readonly CommandOption[],
  machine: string,
): readonly CommandOption[] {
  const types = options.flatMap(({ name, value }) => {
    const isMachine = name === 'machine' || name === 'M';
    return isMachine ? [OptionSettings.read(value ?? '', 'type').get('type')] : [];
  });
  if (types.findLast((type) => type !== null) === machine) return options;
  return [...options, { name: 'machine', value: `type=${machine}` }];
}
