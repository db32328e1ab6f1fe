/** The drive options of a command line, updated to the current media: a snapshot's overlay, another disc, or none. */
import type {
  DriveDefinition,
  LiveVmDefinition,
  MediumDefinition,
} from '../../../ports/vmm/definition.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { type CommandOption, OptionSettings } from '../../vmm/command-line.ts';
import { resolveImagePath } from '../../vmm/inventory.ts';
import { stillOpensMedium } from './block-nodes.ts';
import { DriveNamer, driveSettings, interfaceSettingsOf } from './drive-names.ts';

/** The keys that describe the medium. All other keys describe the drive and survive a change of medium. */
export const MEDIUM_KEY_PATTERN: RegExp =
  /^(?:file|filename|format|driver|readonly|read-only|snapshot|size|offset|key-secret|throttle-group)$|^(?:file|backing|encrypt)\./;

export function withCurrentDriveMedia(
  options: readonly CommandOption[],
  vm: LiveVmDefinition,
  workingDirectory: string,
): readonly CommandOption[] {
  const names = new DriveNamer(vm.machine);
  const drives = new Map(vm.drives.map((drive) => [drive.name, drive]));
  const configuredDrives = options.flatMap((option) => {
    const settings = driveSettings(option);
    if (settings === null) return [option];
    const name = names.next(settings);
    const drive = drives.get(name);
    drives.delete(name);
    // The drive was unplugged with its device.
    if (drive === undefined) return [];
    if (holdsMedium(settings, drive.medium, workingDirectory)) return [option];
    return [
      driveOption(
        settings.without((key) => MEDIUM_KEY_PATTERN.test(key)),
        drive.medium,
      ),
    ];
  });
  // Add options for the drives attached at run time. Skip drives named by a device path, which come
  // from `-blockdev`, and empty drives, which QEMU creates by default.
  const added = [...drives.values()].filter(({ name, medium }) => {
    return !name.startsWith('/') && medium !== null;
  });
  return [...configuredDrives, ...added.map(hotPluggedDriveOption)];
}

function holdsMedium(
  settings: OptionSettings,
  medium: MediumDefinition | null,
  workingDirectory: string,
): boolean {
  const file = settings.get('file');
  if (medium === null) return file === null || file === '';
  // Also require an absolute path, because a relative one would name a different file on another
  // host.
  const matchesMediumFile =
    file === null || [medium.file, filePathOfImageName(medium.file)].includes(file);
  return (
    matchesMediumFile &&
    (file === null || resolveImagePath(file, workingDirectory) === file) &&
    stillOpensMedium(settings.texts(), medium)
  );
}

function hotPluggedDriveOption({ name, medium }: DriveDefinition): CommandOption {
  return driveOption(OptionSettings.of(interfaceSettingsOf(name), false), medium);
}

function driveOption(settings: OptionSettings, medium: MediumDefinition | null): CommandOption {
  if (medium === null) return { name: 'drive', value: String(settings) };
  const { file, format, isReadOnly, isDirect } = medium;
  const isCdrom = settings.get('media') === 'cdrom';
  const hasCacheSetting = settings.get('cache') !== null || settings.get('cache.direct') !== null;
  const value = settings.with({
    file,
    format,
    ...(isReadOnly && !isCdrom ? { readonly: 'on' } : {}),
    ...(isDirect && !hasCacheSetting ? { 'cache.direct': 'on' } : {}),
  });
  return { name: 'drive', value: String(value) };
}
