/**
 * Finds the images that were removed, renamed or replaced while QEMU has them open. QEMU may then
 * hold the only copy, so no advice here involves stopping it.
 */

import { basename, dirname, join } from 'node:path';
import type { DriveDefinition, MediumDefinition } from '../../../../ports/vmm/definition.ts';
import { filePathOfImageName } from '../../../../protocols/vmm/disks/image-names.ts';
import { TEMPORARY_OVERLAY_PATTERN } from '../../../../protocols/vmm/open-images.ts';
import { DwcpError } from '../../../../util/errors.ts';
import { linkTargetOf, openFdPathsOf, workingDirectoryOf } from '../../../process/find.ts';
import { imageStatusOf } from '../../../storage/image-files.ts';
import { nullUnlessHung, storage } from '../../../storage/storage.ts';
import { deviceIdOf } from '../../definition.ts';
import { resolveImagePath } from '../../inventory.ts';

/** For each such path, the path in `/proc` of the file that QEMU has. Null if that is unknown. */
export type FdPathByLostFile = ReadonlyMap<string, string | null>;

/** The medium's file and its backing files, nearest first. */
export function imageChainOf(
  { file, backingFiles }: MediumDefinition,
  workingDirectory: string,
): string[] {
  // QEMU lists a filter as an image of its own, on the same file.
  return [
    ...new Set(
      [file, ...backingFiles].map((name) =>
        resolveImagePath(filePathOfImageName(name), workingDirectory),
      ),
    ),
  ];
}

/** QEMU reads such a drive once, into memory that migrates with the VM. */
export function isFirmware({ name, device, medium }: DriveDefinition): boolean {
  return medium?.isReadOnly === true && /^pflash\d|\.flash\d/.test(`${name} ${device}`);
}

export async function findLostFiles(
  drives: readonly DriveDefinition[],
  pid: number,
  workingDirectory: string,
): Promise<FdPathByLostFile> {
  const descriptors = openFdPathsOf(pid);
  if (descriptors === null) return new Map();
  const open = await descriptorsByInodeKey(descriptors);
  const files = drives
    .flatMap(({ medium }) => (medium === null ? [] : imageChainOf(medium, workingDirectory)))
    .filter((file) => file.startsWith('/'));
  const keys = await Promise.all(files.map(inodeKeyOf));
  const lostFiles = [...new Set(files.filter((_, at) => !open.has(keys[at] ?? null)))];
  if (lostFiles.length === 0) return new Map();
  for (const key of keys) open.delete(key);
  const readOnlyDescriptors: string[] = [];
  for (const path of open.values())
    if (await isImageOpenedReadOnly(path)) readOnlyDescriptors.push(path);
  const found = new Map<string, string | null>();
  for (const file of lostFiles)
    found.set(file, await findDeletedDescriptor(file, [...open.values()]));
  // The kernel does not tell a renamed file's former name, so it is known only if it alone is left.
  const unmatchedLostFiles = lostFiles.filter((file) => found.get(file) === null);
  const unmatchedPaths = readOnlyDescriptors.filter((path) => ![...found.values()].includes(path));
  if (unmatchedLostFiles.length === 1 && unmatchedPaths.length === 1)
    found.set(unmatchedLostFiles[0] as string, unmatchedPaths[0] as string);
  return found;
}

/**
 * Throws for a lost file that the migration cannot do without. `alreadyLostPaths` lists those that
 * were lost when the VM was described, and are therefore copied or compared.
 */
export function refuseLostFiles(
  drive: DriveDefinition,
  files: readonly string[],
  lostFiles: FdPathByLostFile,
  alreadyLostPaths: readonly string[],
): void {
  if (isFirmware(drive)) return;
  for (const [depth, file] of files.entries()) {
    const open = lostFiles.get(file);
    const isWritableTopLayer = depth === 0 && drive.medium?.isReadOnly === false;
    if (
      open === undefined ||
      (open !== null && !isWritableTopLayer && alreadyLostPaths.includes(file))
    )
      continue;
    if (TEMPORARY_OVERLAY_PATTERN.test(file)) throw temporaryOverlayError(drive);
    const what = `cannot migrate the VM: the file that QEMU has open for disk "${deviceIdOf(drive.name)}" is not ${file} any more: that file was renamed, replaced or removed while the VM ran`;
    const remedy =
      open !== null && !isWritableTopLayer
        ? 'Migrate it again.'
        : "If the file was renamed, rename it back. Otherwise move the disk to a new file with QEMU's drive-mirror, or eject the disc.";
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
      hint: `Keep the VM running: its QEMU may have the only copy. ${remedy}`,
    });
  }
}

/** Adds a caution to advice that involves a restart, if that would lose a file. */
export async function withLostFileCaution(
  error: unknown,
  drives: readonly DriveDefinition[],
  pid: number,
): Promise<unknown> {
  if (!(error instanceof DwcpError) || !/start the VM|restart/i.test(error.hint ?? ''))
    return error;
  const disks = drives.filter((drive) => !isFirmware(drive));
  const [file, open] = [...(await findLostFiles(disks, pid, workingDirectoryOf(pid)))][0] ?? [];
  if (file === undefined) return error;
  const where = open ? `, which can be read as ${open}` : '';
  const hint = `Do not stop the VM yet: ${file} was removed or replaced, and QEMU may have the only copy${where}. Restore that file first. ${error.hint}`;
  return new DwcpError(error.code, error.message, { hint, cause: error });
}

function temporaryOverlayError({ name }: DriveDefinition): DwcpError {
  const what = `cannot migrate the VM: disk "${deviceIdOf(name)}" has its writes in a temporary file (snapshot=on)`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, {
    hint: "Move the disk to a file with QEMU's drive-mirror. Stopping the VM discards those writes.",
  });
}

async function findDeletedDescriptor(
  file: string,
  descriptors: readonly string[],
): Promise<string | null> {
  const directory = await storage.realpath(dirname(file)).catch(nullUnlessHung);
  const link = `${directory === null ? file : join(directory, basename(file))} (deleted)`;
  const found = descriptors.filter((path) => linkTargetOf(path) === link);
  return found.length === 1 ? (found[0] as string) : null;
}

/** The mode of a link in `/proc/PID/fd` tells how the file was opened. */
async function isImageOpenedReadOnly(path: string): Promise<boolean> {
  const link = await storage.lstat(path).catch(nullUnlessHung);
  const isImage =
    (await imageStatusOf(path)) !== null && !/^\/(?:proc|sys|memfd:)/.test(linkTargetOf(path));
  return isImage && link !== null && (link.mode & 0o200) === 0;
}

/** Leaves out sockets, pipes and the like. */
export async function descriptorsByInodeKey(
  descriptors: readonly string[],
): Promise<Map<string | null, string>> {
  const files = descriptors.filter((path) => linkTargetOf(path).startsWith('/'));
  const entries = await Promise.all(
    files.map(async (path) => [await inodeKeyOf(path), path] as const),
  );
  return new Map(entries.filter(([key]) => key !== null));
}

/** The same for every path to a file, and for every device node of a device. */
export async function inodeKeyOf(path: string): Promise<string | null> {
  const status = await storage.identify(path).catch(nullUnlessHung);
  if (status === null) return null;
  return status.isBlockDevice() ? `device ${status.rdev}` : `${status.dev} ${status.ino}`;
}
