/**
 * Rewrites a destination QEMU's launch description to use this host's images instead of the
 * source's.
 */

import type { GuestDescription } from '../../../ports/hypervisor.ts';
import { protocolViolation } from '../../../protocols/migration/errors.ts';
import {
  type CommandOption,
  readCommandLine,
  type Settings,
  writeCommandLine,
} from '../command-line.ts';
import { asDefinition, type DriveDefinition } from '../definition.ts';
import { nodeSettings, withoutUnusedNodes } from '../launch/block-nodes.ts';
import { driveSettings } from '../launch/drive-names.ts';
import { DROP_CACHE } from '../launch/page-cache.ts';
import { checkArguments } from '../launch-arguments.ts';

export interface PlacedImage {
  readonly sourceFile: string;
  readonly file: string;
  readonly format: string;
  readonly isDevice: boolean;
  /** The size of the guest's disk if it is on a larger device. Null if the disk fills the image. */
  readonly limitBytes: number | null;
  /** The backing chain named by the image's own header. */
  readonly backingFiles: readonly string[];
}

type Launch = GuestDescription['launch'];

const NAMES_BACKING = /^backing(?:\.|$)/;

/**
 * Returns the launch description with the source's image paths replaced by this host's. Both the
 * arguments and the expected VM definition are rewritten, so that comparing the started QEMU with
 * the definition catches any path missed in the arguments.
 */
export function withImages(launch: Launch, images: readonly PlacedImage[]): Launch {
  const vm = asDefinition(launch['vm']);
  if (vm === null)
    throw protocolViolation('the source sent disks without the definition of their VM');
  const before = readCommandLine(checkArguments(launch['args']));
  const options = before.map((option) => placedOption(option, before, images));
  const drives = vm.drives.map((drive) => placedDrive(drive, images));
  return { ...launch, args: writeCommandLine(withoutUnusedNodes(options)), vm: { ...vm, drives } };
}

function placedDrive(drive: DriveDefinition, images: readonly PlacedImage[]): DriveDefinition {
  const { medium } = drive;
  const image = images.find(({ sourceFile }) => sourceFile === medium?.file);
  if (medium === null || image === undefined) return drive;
  return { ...drive, medium: { ...medium, file: image.file, backingFiles: image.backingFiles } };
}

function placedOption(
  option: CommandOption,
  all: readonly CommandOption[],
  images: readonly PlacedImage[],
): CommandOption {
  const drive = driveSettings(option);
  const settings = drive ?? nodeSettings(option)?.flat();
  if (settings === undefined) return option;
  // A format node may refer to its file through another block node.
  const below = all
    .map(nodeSettings)
    .find((node) => node?.get('node-name') === settings.get('file'));
  const file = fileOf(below?.flat() ?? settings);
  const image = images.find(({ sourceFile }) => sourceFile === file);
  if (image === undefined) return option;
  const size = drive !== null || settings.get('driver') === 'raw' ? image.limitBytes : null;
  const own = settings.without((key) => NAMES_BACKING.test(key)).with({ size });
  const placed = below ? own : withFile(own, image);
  if (drive === null) return { name: 'blockdev', value: String(placed) };
  // State the format explicitly. Otherwise QEMU would guess it from an image that is still empty.
  const format = placed.get('driver') === null ? { format: image.format } : {};
  return { name: 'drive', value: String(placed.with(format)) };
}

function fileOf(settings: Settings): string | null {
  return settings.get(fileKeyOf(settings));
}

function fileKeyOf(settings: Settings): string {
  return ['file.filename', 'filename'].find((key) => settings.get(key) !== null) ?? 'file';
}

function withFile(settings: Settings, { file, isDevice }: PlacedImage): Settings {
  const key = fileKeyOf(settings);
  const node = key === 'filename' ? '' : 'file.';
  const driverKey = `${node}driver`;
  // With a plain `file=`, QEMU picks the protocol driver itself.
  const namesDriver = key !== 'file' || settings.get(driverKey) !== null;
  const driver = isDevice ? 'host_device' : 'file';
  // Stop QEMU from dropping the image's page cache when the VM resumes, which takes 0.2 s per GiB.
  // The cache is current, because this host wrote the image.
  const cache = { [`${node}${DROP_CACHE}`]: 'off' };
  return settings.with({ [key]: file, [driverKey]: namesDriver ? driver : null, ...cache });
}
