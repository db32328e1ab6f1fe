/**
 * The source's list of the files that the destination opens under the same name, and that the VM
 * only reads: backing files, read-only media, firmware and kernels.
 */

import { uptime } from 'node:os';
import type { DriveDefinition } from '../../../../ports/vmm/definition.ts';
import type { DiskParameters } from '../../../../ports/vmm/disk-parameters.ts';
import type { LaunchFiles, NamedFile } from '../../../../ports/vmm/launch-data.ts';
import type { WarningCollector } from '../../../../protocols/migration/warnings.ts';
import { filePathOfImageName } from '../../../../protocols/vmm/disks/image-names.ts';
import { readStartTicks } from '../../../process/control.ts';
import { imageStatusOf, isNetworkFileSystem, mountIdOf } from '../../../storage/image-files.ts';
import { storage } from '../../../storage/storage.ts';
import { OptionSettings, readCommandLine } from '../../command-line.ts';
import { deviceIdOf } from '../../definition.ts';
import { resolveImagePath } from '../../inventory.ts';
import { readFileFingerprint } from './content.ts';
import { type FdPathByLostFile, imageChainOf, isFirmware } from './lost-files.ts';

export interface NamedFileListingInputs {
  readonly drives: readonly DriveDefinition[];
  readonly args: readonly string[];
  readonly workingDirectory: string;
  readonly pid: number;
  readonly sharedDisks: readonly string[];
  readonly disks: DiskParameters;
  readonly lost: FdPathByLostFile;
  /** Further files, which only the VM's next start will read. */
  readonly unopened?: readonly FileUse[];
}

const PROC_STAT_TICK_MS = 10;
/** QEMU has read its kernel this long after it started. */
const BOOT_FILES_LOADED_AFTER_MS = 500;
const BOOT_FILE_OPTIONS = ['kernel', 'initrd', 'dtb', 'shim'];

export async function describeNamedFiles(
  inputs: NamedFileListingInputs,
  warnings: WarningCollector,
): Promise<LaunchFiles> {
  const { sharedDisks, disks, lost } = inputs;
  const assertedSharedFiles = disks.shared.flatMap(({ file, inode }) =>
    inode === null ? file : [],
  );
  const declaredSharedFiles = [...sharedDisks.map(filePathOfImageName), ...assertedSharedFiles];
  const namedFiles: NamedFile[] = [];
  for (const { file, use, user } of [
    ...readOnlyDiskFiles(inputs),
    ...(await unchangedBootFiles(inputs, warnings)),
    ...(await existingFiles(inputs.unopened ?? [])),
  ]) {
    const openDescriptorPath = lost.get(file) ?? null;
    const isDeclaredShared = declaredSharedFiles.includes(file) && openDescriptorPath === null;
    // Another host may be writing to a shared device, unless it is a backing file.
    const mayBeWrittenByOtherHost =
      isDeclaredShared && use !== 'backing' && (await imageStatusOf(file))?.isBlockDevice();
    if (!file.startsWith('/') || lost.get(file) === null || mayBeWrittenByOtherHost) continue;
    const isShared =
      openDescriptorPath === null &&
      (isDeclaredShared || (await seemsShared(file, declaredSharedFiles)));
    const content = await readFileFingerprint(openDescriptorPath ?? file, isShared);
    if (content !== null)
      namedFiles.push({
        file,
        use,
        user,
        content,
        isDeclared: isDeclaredShared,
        openAs: openDescriptorPath,
      });
    else warnings.warn(`${file} is not compared with the destination's: the agent cannot read it`);
  }
  return { namedFiles, lostFiles: [...lost.keys()] };
}

let hashQueueTail: Promise<unknown> = Promise.resolve();

/**
 * Hashes a VM's small boot files in the background, so that its migration need not wait for that.
 * One file is read at a time, however many VMs an agent adopts. Errors are left to the migration.
 */
export async function hashBootFiles(inputs: BootFileInputs): Promise<void> {
  for (const { file } of bootFilesOfArgs(inputs)) {
    const read = async (): Promise<unknown> =>
      (await storage.stat(file)).isFile() && readFileFingerprint(file, true);
    hashQueueTail = hashQueueTail.then(read).catch(() => {});
  }
  await hashQueueTail;
}

type BootFileInputs = Pick<NamedFileListingInputs, 'args' | 'workingDirectory'>;
type FileUse = Pick<NamedFile, 'file' | 'use' | 'user'>;

async function existingFiles(files: readonly FileUse[]): Promise<readonly FileUse[]> {
  const statuses = await Promise.all(files.map(({ file }) => imageStatusOf(file)));
  return files.filter((_, at) => statuses[at]?.isFile());
}

function readOnlyDiskFiles({
  drives,
  workingDirectory,
  disks,
}: NamedFileListingInputs): readonly FileUse[] {
  return drives.flatMap((drive): readonly FileUse[] => {
    if (drive.medium === null) return [];
    const { isReadOnly, nodeName } = drive.medium;
    const files = imageChainOf(drive.medium, workingDirectory);
    const copy = disks.copied.find(({ file }) => file === files[0]);
    // A writable copy is compared block by block, with whatever backing file it gets.
    if (copy !== undefined) {
      const mayBeReused = isReadOnly && copy.target === null;
      return mayBeReused ? files.map((file) => ({ file, use: 'copied', user: copy.name })) : [];
    }
    const user = deviceIdOf(drive.name).startsWith('/') ? nodeName : deviceIdOf(drive.name);
    const topLayerUse = isFirmware(drive) ? 'firmware' : 'medium';
    return files
      .map((file, depth): FileUse => ({ file, user, use: depth === 0 ? topLayerUse : 'backing' }))
      .slice(isReadOnly ? 0 : 1);
  });
}

/** QEMU reads these files at its start, and boots from them again whenever the guest reboots. */
function bootFilesOfArgs({ args, workingDirectory }: BootFileInputs): readonly FileUse[] {
  return readCommandLine(args).flatMap(({ name, value }): readonly FileUse[] => {
    const settings = OptionSettings.read(value ?? '', name === 'fw_cfg' ? 'name' : 'type');
    const machineSetting = (key: string): string | null =>
      name === 'machine' || name === 'M' ? settings.get(key) : null;
    const toFileUses = (
      use: FileUse['use'],
      user: string,
      file: string | null,
    ): readonly FileUse[] =>
      file ? [{ file: resolveImagePath(file, workingDirectory), use, user }] : [];
    return [
      ...BOOT_FILE_OPTIONS.flatMap((key) =>
        toFileUses('boot', `-${key}`, name === key ? value : machineSetting(key)),
      ),
      ...toFileUses('boot', '-fw_cfg', name === 'fw_cfg' ? settings.get('file') : null),
      ...toFileUses('firmware', '-bios', name === 'bios' ? value : machineSetting('firmware')),
    ];
  });
}

/** The boot files that are still as QEMU read them. */
async function unchangedBootFiles(
  inputs: NamedFileListingInputs,
  warnings: WarningCollector,
): Promise<readonly FileUse[]> {
  const { pid } = inputs;
  const processStartMs =
    Date.now() - uptime() * 1000 + (readStartTicks(pid) ?? 0) * PROC_STAT_TICK_MS;
  const unchanged: FileUse[] = [];
  for (const { file, use, user } of bootFilesOfArgs(inputs)) {
    const status = await imageStatusOf(file);
    const changedAtMs =
      status === null
        ? Number.POSITIVE_INFINITY
        : Math.max(status.ctimeMs, (await storage.lstat(file)).ctimeMs);
    if (changedAtMs <= processStartMs + BOOT_FILES_LOADED_AFTER_MS)
      unchanged.push({ file, use, user });
    else if (use === 'boot')
      warnings.warn(
        `${file} (${user}) has changed since the VM started; after a reboot the guest gets the destination's file`,
      );
  }
  return unchanged;
}

/** A file on network storage, or on the same mount as a shared disk, should need no hash. */
async function seemsShared(file: string, declaredSharedFiles: readonly string[]): Promise<boolean> {
  if (!(await imageStatusOf(file))?.isFile()) return false;
  if (isNetworkFileSystem(await storage.statfs(file))) return true;
  const mountId = await mountIdOf(file);
  const mountIds = declaredSharedFiles.map(async (each) =>
    (await imageStatusOf(each))?.isFile() ? mountIdOf(each) : null,
  );
  return mountId !== null && (await Promise.all(mountIds)).includes(mountId);
}
