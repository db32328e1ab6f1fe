/** The files that a plain QEMU VM needs of the host that runs it. */
import type { QemuLaunch } from '../../../ports/qemu/launch-data.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import type { FileNeed } from '../../../ports/vmm/needs.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { workingDirectoryOf } from '../../process/find.ts';
import { type CommandOption, OptionSettings, readCommandLine } from '../../vmm/command-line.ts';
import { imageChainOf, isFirmware } from '../../vmm/disks/contents/lost-files.ts';
import { nodeSettings } from '../launch/block-nodes.ts';
import { driveSettings } from '../launch/drive-names.ts';

const BOOT_FILE_OPTIONS = ['kernel', 'initrd', 'dtb', 'bios'];

export function filesToBoot(args: readonly string[]): readonly FileNeed[] {
  return readCommandLine(args).flatMap(fileNeedsOf);
}

/** Leaves out what is copied, and what the source has lost, for which there is better advice. */
export function filesNeededOnArrival({ disks, lostFiles, vm }: QemuLaunch): readonly FileNeed[] {
  const copied = disks.copied.map(({ file }) => filePathOfImageName(file));
  const excludedPaths = [...copied, ...lostFiles];
  return vm.drives
    .flatMap((drive) =>
      fileNeedIfLocal(fileUseOf(drive), drive.medium && filePathOfImageName(drive.medium.file)),
    )
    .filter(({ path }) => !excludedPaths.includes(path));
}

/** `drives` are those of the destination QEMU, which opens them again by name at the switchover. */
export function filesNeededAtSwitchover(
  drives: readonly DriveDefinition[],
  pid: number,
): readonly FileNeed[] {
  const needs = drives.flatMap((drive) => {
    if (drive.medium === null || isFirmware(drive)) return [];
    return imageChainOf(drive.medium, workingDirectoryOf(pid)).flatMap((file) =>
      fileNeedIfLocal(fileUseOf(drive), file),
    );
  });
  return needs.map((each) => ({ ...each, openInPid: pid }));
}

function fileUseOf(drive: DriveDefinition): FileNeed['use'] {
  if (isFirmware(drive)) return 'file';
  return drive.medium?.isReadOnly ? 'disc' : 'disk';
}

function fileNeedsOf(option: CommandOption): readonly FileNeed[] {
  const { name, value } = option;
  // A multiboot kernel's -initrd lists modules with their arguments.
  if (BOOT_FILE_OPTIONS.includes(name))
    return /[ ,]/.test(value ?? '') ? [] : fileNeedIfLocal('file', value);
  if (name === 'object') {
    const object = OptionSettings.read(value ?? '', 'qom-type');
    const isSecret = object.get('qom-type') === 'secret';
    return isSecret
      ? fileNeedIfLocal('file', object.get('file'))
      : fileNeedIfLocal('directory', object.get('dir'));
  }
  const drive = (driveSettings(option) ?? nodeSettings(option))?.withDottedKeys();
  const use = drive?.get('media') === 'cdrom' ? 'disc' : 'disk';
  return (drive?.entries() ?? []).flatMap(([key, file]) =>
    /^file$|(?:^|\.)filename$/.test(key) ? fileNeedIfLocal(use, filePathOfImageName(file)) : [],
  );
}

function fileNeedIfLocal(use: FileNeed['use'], path: string | null): readonly FileNeed[] {
  return path !== null && /^\/(?!dev\/fdset\/)/.test(path) ? [{ kind: 'file', use, path }] : [];
}
