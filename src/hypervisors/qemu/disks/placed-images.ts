/**
 * Rewrites a destination QEMU's launch description to use this host's images instead of the
 * source's.
 */

import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import type { DestinationImage } from '../../../ports/vmm/disk-images.ts';
import {
  FILE_DRIVERS,
  filePathOfImageName,
  withImageFile,
} from '../../../protocols/vmm/disks/image-names.ts';
import {
  type CommandOption,
  type OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { resolveImagePath } from '../../vmm/inventory.ts';
import { configuredNodes, nodeSettings, withoutUnusedNodes } from '../launch/block-nodes.ts';
import { driveSettings } from '../launch/drive-names.ts';
import { DROP_CACHE_KEY } from '../launch/page-cache.ts';
import { BACKING_KEY_PATTERN } from '../launch/replace-image.ts';

/** The keys that name a node's file, or the node below it. */
const FILE_KEY_PATTERN = /^(?:(?:file|image)\.)*(?:file|image|filename)$/;

/**
 * Returns the launch description with the source's image paths replaced by this host's. Both the
 * arguments and the expected VM definition are rewritten, so that comparing the started QEMU with
 * the definition catches any path missed in the arguments.
 */
export function withLocalImagePaths(
  launch: QemuLaunch,
  images: readonly DestinationImage[],
): QemuLaunch {
  const { vm, args, folder } = launch;
  const originalOptions = readCommandLine(args);
  const pathOf = (name: string): string => resolveImagePath(filePathOfImageName(name), folder);
  const isBelowBlockFilter = ({ sourceFile }: DestinationImage): boolean =>
    vm.drives.some(({ medium }) => {
      if (medium === null || pathOf(medium.file) !== sourceFile) return false;
      return medium.file !== sourceFile || FILE_DRIVERS.has(medium.format);
    });
  const unfilteredImages = images.filter((image) => !isBelowBlockFilter(image));
  let options: readonly CommandOption[] = originalOptions.map((each) =>
    optionWithLocalImage(each, originalOptions, unfilteredImages),
  );
  for (const image of images.filter(isBelowBlockFilter))
    options = replaceImageBelowFilters(options, image, pathOf);
  const drives = vm.drives.map((drive) => driveWithLocalImage(drive, images, pathOf));
  return { ...launch, args: writeCommandLine(withoutUnusedNodes(options)), vm: { ...vm, drives } };
}

type ImagePathResolver = (name: string) => string;

function driveWithLocalImage(
  drive: DriveDefinition,
  images: readonly DestinationImage[],
  pathOf: ImagePathResolver,
): DriveDefinition {
  const { medium } = drive;
  const image = medium && images.find(({ sourceFile }) => sourceFile === pathOf(medium.file));
  if (!medium || !image) return drive;
  const withLocalFile = (name: string): string => withImageFile(name, image.file, image.isDevice);
  // QEMU lists the image below a filter among the backing files.
  const filesBelowFilter = medium.backingFiles.filter((name) => pathOf(name) === image.sourceFile);
  const backingFiles = [...filesBelowFilter.map(withLocalFile), ...image.backingFiles];
  return { ...drive, medium: { ...medium, file: withLocalFile(medium.file), backingFiles } };
}

/** Replaces the file at the bottom of a chain of nodes, and keeps the filters and offsets above it. */
function replaceImageBelowFilters(
  options: readonly CommandOption[],
  { sourceFile, file, isDevice }: DestinationImage,
  pathOf: ImagePathResolver,
): readonly CommandOption[] {
  const nodes = configuredNodes(options);
  const fileReferences = (settings: OptionSettings): readonly (readonly [string, string])[] =>
    settings
      .withDottedKeys()
      .entries()
      .filter(([key]) => FILE_KEY_PATTERN.test(key));
  const leadsToImage = (settings: OptionSettings, depth = 0): boolean =>
    fileReferences(settings).some(([, value]) => {
      const childNode = nodes.get(value);
      if (childNode === undefined) return pathOf(value) === sourceFile;
      return depth < nodes.size && leadsToImage(childNode, depth + 1);
    });
  return options.map((option) => {
    const drive = driveSettings(option);
    const settings = drive ?? nodeSettings(option)?.withDottedKeys();
    if (settings === undefined || !leadsToImage(settings)) return option;
    const changes = fileReferences(settings).flatMap(([key, value]) => {
      if (nodes.has(value) || pathOf(value) !== sourceFile) return [];
      const driverKey = key.replace(/filename$/, 'driver');
      const driver = FILE_DRIVERS.has(settings.get(driverKey))
        ? [[driverKey, isDevice ? 'host_device' : 'file']]
        : [];
      return [[key, withImageFile(value, file, isDevice)], ...driver];
    });
    const settingsWithoutBacking = settings.without((key) => BACKING_KEY_PATTERN.test(key));
    const name = drive === null ? 'blockdev' : 'drive';
    return { name, value: String(settingsWithoutBacking.with(Object.fromEntries(changes))) };
  });
}

function optionWithLocalImage(
  option: CommandOption,
  all: readonly CommandOption[],
  images: readonly DestinationImage[],
): CommandOption {
  const drive = driveSettings(option);
  const settings = drive ?? nodeSettings(option)?.withDottedKeys();
  if (settings === undefined) return option;
  // A format node may refer to its file through another block node.
  const fileNode = all
    .map(nodeSettings)
    .find((node) => node?.get('node-name') === settings.get('file'));
  const file = imageFileSettingOf(fileNode?.withDottedKeys() ?? settings);
  const image = images.find(({ sourceFile }) => sourceFile === file);
  if (image === undefined) return option;
  const size = drive !== null || settings.get('driver') === 'raw' ? image.limitBytes : null;
  const settingsWithoutBacking = settings
    .without((key) => BACKING_KEY_PATTERN.test(key))
    .with({ size });
  const settingsWithLocalImage = fileNode
    ? settingsWithoutBacking
    : withDestinationImageFile(settingsWithoutBacking, image);
  if (drive === null) return { name: 'blockdev', value: String(settingsWithLocalImage) };
  // State the format explicitly. Otherwise QEMU would guess it from an image that is still empty.
  const format = settingsWithLocalImage.get('driver') === null ? { format: image.format } : {};
  return { name: 'drive', value: String(settingsWithLocalImage.with(format)) };
}

function imageFileSettingOf(settings: OptionSettings): string | null {
  return settings.get(fileKeyOf(settings));
}

function fileKeyOf(settings: OptionSettings): string {
  return ['file.filename', 'filename'].find((key) => settings.get(key) !== null) ?? 'file';
}

function withDestinationImageFile(
  settings: OptionSettings,
  { file, isDevice }: DestinationImage,
): OptionSettings {
  const key = fileKeyOf(settings);
  const keyPrefix = key === 'filename' ? '' : 'file.';
  const driverKey = `${keyPrefix}driver`;
  // With a plain `file=`, QEMU picks the protocol driver itself.
  const needsDriverSetting = key !== 'file' || settings.get(driverKey) !== null;
  const driver = isDevice ? 'host_device' : 'file';
  // Stop QEMU from dropping the image's page cache when the VM resumes, which takes 0.2 s per GiB.
  // The cache is current, because this host wrote the image.
  const cache = { [`${keyPrefix}${DROP_CACHE_KEY}`]: 'off' };
  return settings.with({ [key]: file, [driverKey]: needsDriverSetting ? driver : null, ...cache });
}
