/** Finds, guards and replaces UEFI variables and TPM state, for live and stopped migrations alike. */

import { dirname, normalize } from 'node:path';
import type { NamedVmFile } from '../../../ports/stopped-vm.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import type { DomainFile, LoggedVolumes, UsedVolume } from '../../../ports/volumes.ts';
import { cannotCopyError } from '../../../protocols/vmm/disks/selection.ts';
import { DwcpError } from '../../../util/errors.ts';
import { toPromise } from '../../../util/promised.ts';
import { shell } from '../../../util/shell.ts';
import { runStepsWithoutClock } from '../../../util/steps.ts';
import { formatBytes } from '../../../util/units.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { fileIdentityOf, inspectImage } from '../../storage/image-files.ts';
import { pathExists, storage } from '../../storage/storage.ts';
import { findMissingState, STATE_BYTES_MAX, stateFilePathsOf } from './firmware-state.ts';

const REPLACED_SUFFIX = '.dwcp-old';
const UNFINISHED_SUFFIX = '.dwcp-new';
/** As libvirt makes them: swtpm's user must get through. */
const DIRECTORY_MODE = 0o711;

/** The files that hold an NVRAM, or the state in a TPM's directory. Rejects if some would stay behind. */
export async function findStateFiles(
  { name, file: path }: NamedVmFile,
  isShared: boolean,
): Promise<readonly string[]> {
  const files: string[] = [];
  for (const file of stateFilePathsOf(path)) {
    const status = await storage.statIfPresent(file);
    if (status?.isFile() && status.size > 0) files.push(file);
  }
  if (files.length === 0 && !isShared && (await findMissingState([path])).length === 0)
    throw cannotCopyError(name, `${path} is a device, or only a backup of it is left`);
  return files;
}

export interface ArrivingState {
  readonly vm: string;
  /** What operators call it. */
  readonly name: string;
  readonly file: string;
}

/**
 * Rejects if another VM has its state or a disk at this path, as after `virsh domrename`. A domain of
 * this host counts even before it has created the file.
 */
export async function refuseStateOfOtherVms(
  state: ArrivingState,
  domainFiles: readonly DomainFile[],
  logged: LoggedVolumes | undefined,
): Promise<void> {
  const users: Pick<DomainFile, 'vm' | 'file'>[] = domainFiles.filter(({ vm }) => vm !== state.vm);
  const identity = await fileIdentityOf(state.file);
  if (logged !== undefined && identity !== null) {
    const volumes = await toPromise<readonly UsedVolume[]>((done) =>
      runStepsWithoutClock(logged.volumesOfOtherVms(), done),
    );
    users.push(...volumes.filter((each) => each.isIdentifiedByLocalPath));
  }
  // A file on storage that fails is another file than this one, which has just answered.
  const isThisFile = async (path: string): Promise<boolean> =>
    normalize(path) === normalize(state.file) ||
    (identity !== null && (await fileIdentityOf(path, () => null)) === identity);
  for (const { vm, file } of users) {
    for (const path of stateFilePathsOf(file))
      if (await isThisFile(path)) throw stateRefusal(state, `"${vm}" uses that path too`);
  }
}

/** Rejects if the path leads to anything but idle state. Returns whether there is any. */
export async function requireReplaceableState(state: ArrivingState): Promise<boolean> {
  const found = await inspectImage(state.file);
  if (found === null) return false;
  if (found.isBusy) throw stateRefusal(state, 'a process uses it');
  if (found.isDevice || found.fileBytes > STATE_BYTES_MAX)
    throw stateRefusal(state, 'a disk is there');
  return found.fileBytes > 0;
}

export function refuseOversizedState(state: ArrivingState, { sizeBytes }: CopiedDisk): void {
  if (sizeBytes > STATE_BYTES_MAX)
    throw stateRefusal(state, `it has more than ${formatBytes(STATE_BYTES_MAX)}`);
}

export function unknownStateError(state: ArrivingState): DwcpError {
  const { name, file } = state;
  return stateRefusal(
    state,
    'the file exists and is not what this VM left there by a migration',
    `It may be from before a failover, or from release 0.3.0. If it is this VM's old state, pass ${shell`--disk ${name}=${file} --overwrite`}, which keeps it as ${file}${REPLACED_SUFFIX}. If both hosts see the same file, pass ${shell`--disk ${name}=shared`}.`,
  );
}

function stateRefusal(
  { name, file }: ArrivingState,
  why: string,
  hint = 'Give the UEFI variables and the TPM of each VM a path of their own.',
): DwcpError {
  const what = `disk "${name}" cannot be written to ${file}: ${why}`;
  return new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
}

/** Durably gives `file` this content. A new file gets the owner of `ownedLike`. */
export async function installStateFile(
  file: string,
  content: Buffer,
  { ownedLike, keepsFormer }: { readonly ownedLike: string; readonly keepsFormer: boolean },
): Promise<void> {
  const former = keepsFormer ? await storage.readFile(file).catch(nullIfAbsentOrDenied) : null;
  await createDirectories(dirname(file));
  if (former !== null && !former.equals(content))
    await replace(file + REPLACED_SUFFIX, former, ownedLike);
  await replace(file, content, ownedLike);
}

async function replace(file: string, content: Buffer, ownedLike: string): Promise<void> {
  const unfinished = file + UNFINISHED_SUFFIX;
  const { uid, gid } = (await storage.statIfPresent(file)) ?? (await storage.stat(ownedLike));
  await storage.remove(unfinished);
  await storage.createFile(unfinished, content, 0o600);
  // A file server may refuse this, and libvirt sets the owner at each start anyway.
  await storage.lchown(unfinished, uid, gid).catch(() => {});
  await storage.syncPath(unfinished);
  await storage.rename(unfinished, file);
  await storage.syncPath(dirname(file));
}

async function createDirectories(path: string): Promise<void> {
  if (await pathExists(path)) return;
  await createDirectories(dirname(path));
  await storage.mkdir(path, DIRECTORY_MODE);
  await storage.chmod(path, DIRECTORY_MODE);
  await storage.syncPath(dirname(path));
}
