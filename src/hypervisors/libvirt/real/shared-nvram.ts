/** Copies a domain's NVRAM to shared storage. The original stays, and no file is ever replaced. */

import { randomUUID } from 'node:crypto';
import { basename, dirname, join } from 'node:path';
import { sharedNvramName } from '../../../protocols/libvirt/shared-nvram.ts';
import { toDwcpError } from '../../../util/promised.ts';
import { storage } from '../../storage/storage.ts';
import type { WarningLogger } from './keep-aside.ts';

/** Each aborted migration may leave a copy, if the variables have changed since the last. */
const COPIES_MAX = 16;

/** Implements `LibvirtDriverHost.copyNvramBeside`. */
export async function copyNvramBeside(
  nvram: string,
  disk: string,
  logger: WarningLogger,
): Promise<string | null> {
  try {
    return await copyInto(await sharedDirectoryOf(disk), nvram);
  } catch (error) {
    const what = `the UEFI variables ${nvram} stay local, so their VM is not protected`;
    logger?.warn(`${what}: ${toDwcpError(error).message}`);
    return null;
  }
}

async function sharedDirectoryOf(disk: string): Promise<string> {
  const directory = dirname(disk);
  const [image, parent] = [await storage.lstat(disk), await storage.stat(directory)];
  if (image.isFile() && image.dev === parent.dev) return directory;
  throw new Error(`${disk} is a link or a mount, so ${directory} need not be shared`);
}

async function copyInto(directory: string, nvram: string): Promise<string> {
  // libvirt makes the NVRAM of a domain that has never run.
  const content = (await storage.statIfPresent(nvram)) && (await storage.readFile(nvram));
  for (let attempt = 1; attempt <= COPIES_MAX; attempt += 1) {
    const copy = join(directory, sharedNvramName(basename(nvram), attempt));
    if ((await storage.lstatIfPresent(copy)) === null) {
      if (content !== null) await createDurably(copy, content, nvram);
      return copy;
    }
    if (content?.equals(await storage.readFile(copy))) return copy;
  }
  throw new Error(`${directory} has ${COPIES_MAX} older copies of them; delete the unused ones`);
}

async function createDurably(path: string, content: Buffer, original: string): Promise<void> {
  const { uid, gid } = await storage.stat(original);
  const unfinished = `${path}.${randomUUID()}`;
  try {
    await storage.createFile(unfinished, content, 0o600);
    await storage.lchown(unfinished, uid, gid);
    await storage.syncPath(unfinished);
    // Unlike a rename, it fails if the name is taken.
    await storage.link(unfinished, path);
  } finally {
    await storage.remove(unfinished);
  }
  await storage.syncPath(dirname(path));
}
