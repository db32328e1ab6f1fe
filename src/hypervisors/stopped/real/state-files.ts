/**
 * UEFI variables and TPM state. A destination often has old ones without a record, because a live
 * migration leaves them behind. So they arrive in the data directory, and replace those after the commit.
 */

import { dirname } from 'node:path';
import { stateFilePathsOf } from '../../libvirt/real/firmware-state.ts';
import { nullIfAbsentOrDenied } from '../../storage/failed-reads.ts';
import { pathExists, storage } from '../../storage/storage.ts';

const REPLACED_SUFFIX = '.dwcp-old';
const UNFINISHED_SUFFIX = '.dwcp-new';
/** As libvirt makes them: swtpm's user must get through. */
const DIRECTORY_MODE = 0o711;

/** The files that hold the state at this path, which is an NVRAM or the directory of a TPM. */
export async function stateFilesAt(path: string): Promise<readonly string[]> {
  const files: string[] = [];
  for (const file of stateFilePathsOf(path)) {
    const status = await storage.statIfPresent(file);
    if (status?.isFile() && status.size > 0) files.push(file);
  }
  return files;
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
