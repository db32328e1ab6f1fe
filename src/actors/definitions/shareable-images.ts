/**
 * The images for which a QEMU command line allows other writers. In doubt an image is not among
 * them, because that only refuses a start.
 */

import {
  configuredNodes,
  nodeSettings,
  reachableNodes,
} from '../../hypervisors/qemu/launch/block-nodes.ts';
import { driveSettings } from '../../hypervisors/qemu/launch/drive-names.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../hypervisors/vmm/command-line.ts';
import { writableImagesOf } from './definition.ts';

type Options = readonly CommandOption[];

const NO_LOCKING_PATTERN = /\blocking"?[=:]\s*"?off\b/;
/** The device that QEMU creates for a `-drive`. */
const DRIVER_BY_INTERFACE: ReadonlyMap<string, string> = new Map([
  ['ide', 'ide-hd'],
  ['scsi', 'scsi-hd'],
  ['virtio', 'virtio-blk-pci'],
]);

export function shareableImagesOf(args: readonly string[]): readonly string[] {
  const options = readCommandLine(args);
  const diskOptions = options.flatMap((option) => diskOptionsSharedBy(option, options));
  return writableImagesOf(writeCommandLine(diskOptions));
}

function diskOptionsSharedBy(option: CommandOption, options: Options): Options {
  const value = valueWithOverrides(option, options);
  if (option.name === 'device') {
    const device = OptionSettings.read(value, 'driver');
    const drive = device.get('drive');
    const isShareable = device.has('share-rw')
      ? device.isOn('share-rw')
      : isShareableByDefault(device.get('driver') ?? '', options);
    return isShareable && drive !== null ? diskOptionsOfDrive(drive, options) : [];
  }
  const drive = driveSettings(option);
  const driver = drive && DRIVER_BY_INTERFACE.get(drive.get('if') ?? 'ide');
  if (driver && isShareableByDefault(driver, options)) return [option];
  return NO_LOCKING_PATTERN.test(value) ? [option] : [];
}

/** Appends what `-set GROUP.ID.KEY=VALUE` gives the option. */
function valueWithOverrides({ name, value }: CommandOption, options: Options): string {
  const prefix = `${name}.${OptionSettings.read(value ?? '', 'driver').get('id') ?? ''}.`;
  const overrides = options.flatMap((each) =>
    each.name === 'set' && each.value?.startsWith(prefix) ? each.value.slice(prefix.length) : [],
  );
  return [value, ...overrides].join(',');
}

/** Whether `-global`, in its short or long form, turns `share-rw` on for this type of device. */
function isShareableByDefault(driver: string, options: Options): boolean {
  const types = [driver === 'virtio-blk' ? 'virtio-blk-pci' : driver];
  if (driver.startsWith('virtio-blk')) types.push('virtio-blk-device');
  const defaults = options
    .filter(({ name }) => name === 'global')
    .map(({ value }) => (value ?? '').replace(/^([^.=]+)\.([^=]+)=/, '$1,property=$2,value='))
    .map((longForm) => OptionSettings.read(longForm, 'driver'))
    .filter(
      (each) => each.get('property') === 'share-rw' && types.includes(each.get('driver') ?? ''),
    );
  return defaults.length > 0 && defaults.every((each) => each.isOn('value'));
}

function diskOptionsOfDrive(drive: string, options: Options): Options {
  const names = reachableNodes(drive, configuredNodes(options));
  return options.filter((each) => {
    const settings = driveSettings(each) ?? nodeSettings(each);
    return ['id', 'node-name'].some((key) => names.has(settings?.get(key) ?? ''));
  });
}
