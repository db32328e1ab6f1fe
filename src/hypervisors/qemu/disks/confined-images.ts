/**
 * Disk images of a QEMU that is not root. With `auto-read-only`, the default of `-drive`, QEMU opens
 * an image again by its name at the switchover, when it may have lost the right to.
 */

import { dirname } from 'node:path';
import type { Account } from '../../../ports/vmm/account.ts';
import type { DriveDefinition } from '../../../ports/vmm/definition.ts';
import { filePathOfImageName } from '../../../protocols/vmm/disks/image-names.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { commandLine, openFdPathsOf, workingDirectoryOf } from '../../process/find.ts';
import { chownImage } from '../../storage/image-files.ts';
import { storage } from '../../storage/storage.ts';
import {
  type CommandOption,
  OptionSettings,
  readCommandLine,
  writeCommandLine,
} from '../../vmm/command-line.ts';
import { awaitDecision, realImageStore } from '../../vmm/disks/real-images.ts';
import { effectiveIdsOf, findUnwritableFiles, formatNamedId } from '../../vmm/host/account.ts';
import { readDrives } from '../../vmm/inventory.ts';
import type { QmpClient } from '../../vmm/qmp.ts';
import { cannotAccessDataDirectory, isChrooted } from '../confinement/confinement.ts';
import { makeSearchable } from '../host-files/directories.ts';
import { driveSettings } from '../launch/drive-names.ts';

const AUTO_READ_ONLY_KEY = 'auto-read-only';

export function writableImageFiles(drives: readonly DriveDefinition[]): readonly string[] {
  return drives.flatMap(({ medium }) =>
    medium === null || medium.isReadOnly ? [] : filePathOfImageName(medium.file),
  );
}

/** Rewrites the arguments so that QEMU opens its drives, and the nodes of `images`, only at its start. */
export function withoutImageReopening(
  args: readonly string[],
  images: readonly string[],
): readonly string[] {
  const options = readCommandLine(args).map((option) => {
    const settings = blockSettings(option);
    if (settings === null || !reopensImage(option, settings)) return option;
    const isBlockdevOption = option.name === 'blockdev';
    const isWanted = isBlockdevOption
      ? settings.texts().some((text) => images.includes(text))
      : ['file', 'file.filename', 'file.file.filename'].some((key) => settings.get(key));
    if (!isWanted) return option;
    const value = settings
      .without((key) => key === `file.${AUTO_READ_ONLY_KEY}`)
      .with({ [AUTO_READ_ONLY_KEY]: 'off' });
    return { name: isBlockdevOption ? 'blockdev' : 'drive', value: String(value) };
  });
  return writeCommandLine(options);
}

/** Refuses a source that would fail at its switchover, after all memory has been copied. */
export async function checkImagesReopenable(
  vm: string,
  pid: number,
  qmp: QmpClient,
): Promise<void> {
  const ids = effectiveIdsOf(pid);
  if (ids === null || !cannotAccessDataDirectory(pid) || process.geteuid?.() !== 0) return;
  const neverReopenedFiles = readCommandLine(commandLine(pid).slice(1)).flatMap((option) => {
    const settings = blockSettings(option);
    return settings === null || reopensImage(option, settings) ? [] : settings.texts();
  });
  const isReopenedByPath = (file: string): boolean =>
    /^\/(?!dev\/fdset)/.test(file) && !neverReopenedFiles.includes(file);
  const drives = await readDrives(qmp, workingDirectoryOf(pid));
  const [file] = await findUnwritableFiles(
    ids,
    `/proc/${pid}/root`,
    writableImageFiles(drives).filter(isReopenedByPath),
  );
  if (file === undefined) return;
  const { uid } = ids;
  const what = `cannot migrate "${vm}": its QEMU must open ${file} again at the switchover, and has dropped the right to`;
  const remedy = isChrooted(pid)
    ? `Mount the image under the same path in QEMU's chroot, writable for user ${uid}.`
    : `Run "${shell`chown ${uid} ${file}`}", and let that user enter the directories above it.`;
  throw new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: `${remedy} A drive that is started with ${AUTO_READ_ONLY_KEY}=off does not need this.`,
  });
}

/**
 * Refuses to start a VM on another user's image. A definition names its user, and that name may
 * have another number on this host than where the image was written.
 */
export async function checkImageOwners(
  vm: string,
  account: Account,
  args: readonly string[],
): Promise<void> {
  if (process.geteuid?.() !== 0) return;
  const images = readCommandLine(args).flatMap((option) => {
    const settings = blockSettings(option);
    if (settings === null || settings.get('media') === 'cdrom') return [];
    if (settings.isOn('readonly') || settings.isOn('read-only')) return [];
    const files = ['file', 'filename', 'file.filename'].flatMap((key) => settings.get(key) ?? []);
    return files.filter((file) => file.startsWith('/'));
  });
  const { user, group, groups } = account;
  const owners = new Map<string, number>();
  for (const file of images) owners.set(file, (await storage.statIfPresent(file))?.uid ?? 0);
  const otherUsersImages = images.filter((file) => ![0, user.id].includes(owners.get(file) ?? 0));
  const ids = { uid: user.id, gid: group.id, groups: groups.map(({ id }) => id) };
  const [file] = await findUnwritableFiles(ids, '/', otherUsersImages);
  if (file === undefined) return;
  const what = `"${vm}" would run as user ${formatNamedId(user)} on this host, but its disk ${file} belongs to user ${owners.get(file)}`;
  throw new DwcpError('ERR_DWCP_INCOMPATIBLE', what, {
    hint: 'Give the user the same number on every host, or give the image to that user.',
  });
}

/**
 * Gives the VM's user the images that migrations created for it on this host, so that QEMU can open
 * them again for a snapshot. Only this host's own records choose the files, never a peer.
 */
export async function chownImagesToVmUser(dataDir: string, vm: string, pid: number): Promise<void> {
  const ids = effectiveIdsOf(pid);
  if (ids === null || ids.uid === 0 || process.geteuid?.() !== 0) return;
  const store = realImageStore(dataDir);
  const directory = store.records.directoryOf(vm);
  const openFiles = openFdPathsOf(pid) ?? [];
  const images = await awaitDecision(store, ({ records }) => records.recordsOfFiles(openFiles, vm));
  for (const { file, state } of images) {
    if (state !== 'here' || !(await storage.lstat(file)).isFile()) continue;
    await chownImage(file, ids);
    if (dirname(file) !== directory) continue;
    for (const ancestor of [dataDir, dirname(directory), directory]) await makeSearchable(ancestor);
  }
}

function blockSettings(option: CommandOption): OptionSettings | null {
  if (option.name !== 'blockdev') return driveSettings(option);
  return OptionSettings.read(option.value ?? '', 'driver').withDottedKeys();
}

function reopensImage({ name }: CommandOption, settings: OptionSettings): boolean {
  const key = [`file.${AUTO_READ_ONLY_KEY}`, AUTO_READ_ONLY_KEY].find(
    (each) => settings.get(each) !== null,
  );
  return key === undefined ? name !== 'blockdev' : settings.isOn(key);
}
