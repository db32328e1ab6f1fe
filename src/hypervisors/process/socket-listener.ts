/** Finds a running QEMU by the socket that it listens on. */
import { basename, resolve } from 'node:path';
import { isHang, storage } from '../storage/storage.ts';
import { allPids, descriptorLinks, listeningSockets, workingDirectoryOf } from './find.ts';

/**
 * The process that listens on a Unix socket; null if there is none or we may not inspect it. The
 * kernel lists a socket under the path that was bound, which may be relative or go through a
 * symlink.
 */
export async function socketListenerPid(path: string): Promise<number | null> {
  const file = await realPath(path);
  const names = [basename(path), basename(file)];
  const matchingSockets = listeningSockets().filter(({ name }) => names.includes(basename(name)));
  if (matchingSockets.length === 0) return null;
  for (const pid of allPids()) {
    const links = descriptorLinks(pid);
    for (const { name } of matchingSockets.filter(({ link }) => links.includes(link)))
      if ((await realPath(resolve(workingDirectoryOf(pid), name))) === file) return pid;
  }
  return null;
}

async function realPath(path: string): Promise<string> {
  try {
    return await storage.realpath(path);
  } catch (error) {
    if (isHang(error)) throw error;
    return path; // Its file was removed, and its process still listens.
  }
}
