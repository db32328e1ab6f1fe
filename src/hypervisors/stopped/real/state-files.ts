/**
 * UEFI variables and TPM state. They arrive in the data directory, and take their place after the
 * commit. Every migration leaves the old ones behind, so its source notes their hashes.
 */

import { createHash } from 'node:crypto';
import { dirname } from 'node:path';
import type { NamedVmFile, UsedFile } from '../../../ports/stopped-vm.ts';
import type { CopiedDisk } from '../../../ports/vmm/disk-parameters.ts';
import { cannotCopyError } from '../../../protocols/vmm/disks/selection.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import { formatBytes } from '../../../util/units.ts';
import { findMissingState, stateFilePathsOf } from '../../libvirt/real/firmware-state.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { inspectImage } from '../../storage/image-files.ts';
import { pathExists, storage } from '../../storage/storage.ts';

/** It is read into memory. The UEFI variables of an ARM machine take 64 MiB. */
const STATE_BYTES_MAX = 128 * 2 ** 20;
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

/** Notes in `notePath` what the state at these paths holds now. */
export async function noteLeftState(notePath: string, paths: readonly string[]): Promise<void> {
  const hashes: string[] = [];
  for (const file of paths.flatMap(stateFilePathsOf)) {
    const status = await storage.statIfPresent(file);
    if (status?.isFile() && status.size <= STATE_BYTES_MAX) hashes.push(await hashOf(file));
  }
  await storage.remove(notePath);
  await storage.createFile(notePath, Buffer.from(hashes.join('\n')), 0o600);
}

async function hashOf(file: string): Promise<string> {
  return createHash('sha256')
    .update(`${file}\0`)
    .update(await storage.readFile(file))
    .digest('hex');
}

/**
 * Rejects unless the state may replace what this host has at its path. Two VMs of different hosts may
 * name the same path, as after `virsh domrename`.
 */
export async function checkStateReplaceable(
  { name, file, sizeBytes, mayOverwrite }: CopiedDisk,
  notePath: string,
  listOtherVmsFiles: () => Promise<readonly UsedFile[]>,
): Promise<void> {
  const refusal = (
    why: string,
    hint = 'Give the UEFI variables and the TPM of each VM a path of their own.',
  ): DwcpError =>
    new DwcpError('ERR_DWCP_LOCAL_DISK', `disk "${name}" cannot be written to ${file}: ${why}`, {
      hint,
    });
  if (sizeBytes > STATE_BYTES_MAX)
    throw refusal(`it has more than ${formatBytes(STATE_BYTES_MAX)}`);
  const found = await inspectImage(file);
  if (found === null) return;
  if (found.isBusy) throw refusal('a process uses it');
  if (found.isDevice || found.fileBytes > STATE_BYTES_MAX) throw refusal('a disk is there');
  const others = await listOtherVmsFiles();
  const user = others.find((each) => stateFilePathsOf(each.file).includes(file));
  if (user !== undefined) throw refusal(`"${user.vm}" uses that path too`);
  if (mayOverwrite || found.fileBytes === 0) return;
  const note = await storage.readFile(notePath).catch(nullIfAbsentOrDenied);
  if (note?.includes(await hashOf(file))) return;
  throw refusal(
    'the file exists and is not what this VM left there by a migration',
    `It may be from before a failover, or from release 0.3.0. If it is this VM's old state, pass ${shell`--disk ${name}=${file} --overwrite`}, which keeps it as ${file}${REPLACED_SUFFIX}. If both hosts see the same file, pass ${shell`--disk ${name}=shared`}.`,
  );
}

/** Durably gives `file` the content of `copy`. What it had before is kept beside it. */
export async function installStateFile(copy: string, file: string): Promise<void> {
  const content = await storage.readFile(copy);
  const former = await storage.readFile(file).catch(nullIfAbsentOrDenied);
  await createDirectories(dirname(file));
  if (former !== null && !former.equals(content))
    await replace(file + REPLACED_SUFFIX, former, copy);
  await replace(file, content, copy);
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
