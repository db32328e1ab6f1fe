import {
  close,
  closeSync,
  existsSync,
  fsyncSync,
  openSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import { attempt } from './steps.ts';

/**
 * Freeing the replaced file's blocks can wait for a busy disk. That happens when it is last closed,
 * so it is held open here and closed off the event loop.
 */
export function renameOver(from: string, to: string): void {
  const replacedFileFd = existsSync(to) ? attempt(() => openSync(to, 'r')) : null;
  try {
    renameSync(from, to);
  } finally {
    if (replacedFileFd?.ok) close(replacedFileFd.value, () => {});
  }
}

/** A reader sees the old text or the new one, never a part. */
export function replaceFile(
  path: string,
  text: string,
  { mode = 0o666, isDurable = false, temporaryPath = `${path}.new` } = {},
): void {
  // A file that is already there would keep its mode, and a link would be followed.
  rmSync(temporaryPath, { force: true });
  try {
    writeFileSync(temporaryPath, text, { mode, flag: 'wx', flush: isDurable });
    renameOver(temporaryPath, path);
  } catch (error) {
    rmSync(temporaryPath, { force: true });
    throw error;
  }
  if (isDurable) syncPath(dirname(path));
}

/** Calls fsync on a file or directory, so that its content survives a power loss. */
export function syncPath(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
