/**
 * QEMU adds a CD-ROM drive and a NIC unless the command line has one of its own. So the options of
 * hot-plugged and unplugged devices would change which default devices the destination gets.
 */
import type { LiveVmDefinition } from '../../../ports/vmm/definition.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { DEFAULT_NETWORK } from '../runtime/port-forwards.ts';
import { DriveNamer, driveSettings, interfaceSettingsOf } from './drive-names.ts';

/** A `-device` or a `-global` for one of these takes the default CD-ROM drive away. */
const CDROM_REPLACING_DRIVERS = /^(?:ide|scsi)-(?:cd|hd)$/;
/** Sets a property to its default, and so does nothing else. */
const SUPPRESS_DEFAULT_CDROM: CommandOption = { name: 'global', value: 'scsi-cd.share-rw=off' };

/**
 * Adds what gives `options` the default devices of `startupOptions`, with which the VM was started.
 */
export function withDefaultDevices(
  options: readonly CommandOption[],
  startupOptions: readonly CommandOption[],
  vm: LiveVmDefinition,
): readonly CommandOption[] {
  if (startupOptions.some(({ name }) => name === 'nodefaults')) return options;
  const added: CommandOption[] = [];
  const [hadCdromReplacement, hasCdromReplacement] = [
    startupOptions.some(replacesCdrom),
    options.some(replacesCdrom),
  ];
  if (hadCdromReplacement && !hasCdromReplacement) added.push(SUPPRESS_DEFAULT_CDROM);
  if (!hadCdromReplacement && hasCdromReplacement) added.push(...defaultCdromOptions(options, vm));
  const [hadNetwork, hasNetwork] = [
    startupOptions.some(isNetworkOption),
    options.some(isNetworkOption),
  ];
  if (hadNetwork && !hasNetwork) added.push({ name: 'nic', value: 'none' });
  if (!hadNetwork && hasNetwork) added.push(...DEFAULT_NETWORK);
  return [...options, ...added];
}

function replacesCdrom({ name, value }: CommandOption): boolean {
  if (name !== 'device' && name !== 'global') return false;
  const driver = OptionSettings.read(value ?? '', 'driver').get('driver') ?? value?.split('.')[0];
  return CDROM_REPLACING_DRIVERS.test(driver ?? '');
}

function isNetworkOption({ name }: CommandOption): boolean {
  return name === 'net' || name === 'nic' || name === 'netdev';
}

/** Nothing if the drive has an option already, as it does once a disc is inserted. */
function defaultCdromOptions(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
): CommandOption[] {
  const names = new DriveNamer(vm.machine);
  const configuredDriveNames = options
    .flatMap((option) => driveSettings(option) ?? [])
    .map((drive) => names.next(drive));
  return vm.drives
    .filter(({ name }) => /^ide\d+-cd\d+$/.test(name) && !configuredDriveNames.includes(name))
    .map(({ name }) => ({
      name: 'drive',
      value: String(OptionSettings.of(interfaceSettingsOf(name), false)),
    }));
}
