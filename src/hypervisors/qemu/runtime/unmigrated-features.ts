/** Names what a source QEMU has and no destination can be given: a refusal, or else a warning. */
import type { DeviceDefinition } from '../../../ports/vmm/definition.ts';
import { isDwcpName } from '../../../protocols/vmm/disks/bitmaps.ts';
import { FILE_DRIVERS } from '../../../protocols/vmm/disks/image-names.ts';
import {
  spareOverlayError,
  spareOverlaysOf,
  unnamedIn,
} from '../../../protocols/vmm/disks/late-snapshots.ts';
import { DwcpError } from '../../../util/errors.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { deviceIdOf } from '../../vmm/definition.ts';
import { chardevMonitorOf } from '../launch-arguments.ts';
import { queryBlockDevices, queryBlockNodes } from './blocks.ts';
import { readObjects } from './objects.ts';
import { isNamedInOptions, type RunningVm } from './running-vm.ts';

/** QEMU would migrate these, and attach whatever the destination has at the same address. */
const HOST_PASSTHROUGH_TYPES = /^(?:usb-host|u2f-passthru|virtio-input-host|input-linux)/;
const WATCHDOG_TYPES = /^(?:i6300esb|ib700|diag288)$/;
/** Debugging aids that belong to one process. */
const DROPPED_DEBUG_OPTIONS: ReadonlySet<string> = new Set([
  ...['D', 'd', 'trace', 'gdb', 's', 'plugin', 'semihosting-config'],
]);

export async function reportUnmigratedFeatures(
  vm: RunningVm,
  devices: readonly DeviceDefinition[],
  options: readonly CommandOption[],
): Promise<void> {
  const { qmp, warnings, startupOptions } = vm;
  const [objects, blocks, nodes, exports] = await Promise.all([
    readObjects(qmp),
    queryBlockDevices(qmp),
    queryBlockNodes(qmp),
    qmp.ask<readonly { readonly id: string; readonly type: string }[]>('query-block-exports'),
  ]);
  const devicesAndObjects = [
    ...devices.map(({ path, type }) => ({ id: deviceIdOf(path), type })),
    ...objects,
  ];
  const passthroughDevice = devicesAndObjects.find(({ type }) => HOST_PASSTHROUGH_TYPES.test(type));
  if (passthroughDevice !== undefined) {
    const what = `${passthroughDevice.id} (${passthroughDevice.type}) gives the VM hardware of this host, which cannot move with it`;
    throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
      hint: 'Unplug it before the migration, or run this VM under libvirt.',
    });
  }
  const foreignExport = exports.find(({ id }) => !isDwcpName(id));
  if (foreignExport !== undefined) {
    const what = `QEMU is serving a disk to another program, as ${foreignExport.type.toUpperCase()} export "${foreignExport.id}", which would end with the migration`;
    throw new DwcpError('ERR_DWCP_GUEST_STATE', what, {
      hint: 'Wait until that backup or copy has ended, or end it with block-export-del.',
    });
  }
  // A node that a second option names was a disk at the start, and has been unplugged or replaced.
  const neverUsedNodes = nodes.filter(
    (node) =>
      startupOptions.filter((each) => isNamedInOptions(node['node-name'], [each])).length < 2,
  );
  const [overlay] = spareOverlaysOf(neverUsedNodes, [blocks, options]);
  if (overlay !== undefined) throw spareOverlayError(overlay);
  const files = nodes.flatMap(({ drv, file }) => (FILE_DRIVERS.has(drv) ? file : []));
  for (const file of unnamedIn([blocks, options], files))
    warnings.warn(`QEMU has the image ${file} open for no device, and the destination does not`);
  for (const { id, type } of devicesAndObjects.filter((part) => WATCHDOG_TYPES.test(part.type))) {
    warnings.warn(
      `watchdog ${id} (${type}) arrives with the action of the command line: QEMU does not tell whether a monitor has set another`,
    );
  }
  const droppedOptions = startupOptions.filter(
    (one) => DROPPED_DEBUG_OPTIONS.has(one.name) || isRemoteMonitor(one, startupOptions),
  );
  for (const { name, value } of droppedOptions)
    warnings.warn(`the destination QEMU runs without -${name}${value === null ? '' : ` ${value}`}`);
}

/** Monitors on Unix sockets migrate, and one on stdio has nobody to lose. */
function isRemoteMonitor(option: CommandOption, all: readonly CommandOption[]): boolean {
  const id = chardevMonitorOf(option)?.chardev;
  if (id === undefined) {
    const isMonitor = /^(?:qmp|qmp-pretty|monitor)$/.test(option.name);
    return isMonitor && /^(?:tcp:|telnet:|pty)/.test(option.value ?? '');
  }
  return all.some(({ name, value }) => {
    const settings = OptionSettings.read(value ?? '', 'backend');
    const isPortOrPty = settings.get('port') !== null || settings.get('backend') === 'pty';
    return name === 'chardev' && settings.get('id') === id && isPortOrPty;
  });
}
