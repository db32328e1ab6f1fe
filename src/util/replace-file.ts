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
import { open, rename, rm } from 'node:fs/promises';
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

export interface ReplaceOptions {
  readonly mode?: number;
  /** The new text survives a power loss. */
  readonly isDurable?: boolean;
  /** Accepts a directory that may be written but not read. It cannot be synced. */
  readonly allowsUnreadableDirectory?: boolean;
  /** Another process may replace the same file at once, so each needs its own temporary file. */
  readonly hasOtherWriters?: boolean;
  readonly temporaryPath?: string;
}

/** A reader sees the old text or the new one, never a part. */
export function replaceFile(path: string, text: string, options: ReplaceOptions = {}): void {
  const suffix = options.hasOtherWriters ? `.${process.pid}.new` : '.new';
  const { mode = 0o666, isDurable = false, temporaryPath = path + suffix } = options;
  // A file that is already there would keep its mode, and a link would be followed.
  rmSync(temporaryPath, { force: true });
  try {
    writeFileSync(temporaryPath, text, { mode, flag: 'wx' });
    if (isDurable) syncPath(temporaryPath);
    renameOver(temporaryPath, path);
  } catch (error) {
    rmSync(temporaryPath, { force: true });
    throw error;
  }
  if (!isDurable) return;
  try {
    syncPath(dirname(path));
  } catch (error) {
    const isUnreadable = (error as NodeJS.ErrnoException).code === 'EACCES';
    if (!isUnreadable || !options.allowsUnreadableDirectory) throw error;
  }
}

/**
 * A durable `replaceFile` that leaves the event loop free, for a file that only its owner may read.
 * `text` may depend on the new file, which exists by then.
 */
export async function replacePrivateFile(
  path: string,
  text: string | ((temporaryPath: string) => Promise<string>),
): Promise<void> {
  const temporaryPath = `${path}.new`;
  await rm(temporaryPath, { force: true });
  const file = await open(temporaryPath, 'wx', 0o600);
  try {
    await file.writeFile(typeof text === 'string' ? text : await text(temporaryPath));
    await file.sync();
  } finally {
    await file.close();
  }
  await rename(temporaryPath, path);
  await syncPathAsync(dirname(path));
}

export async function syncPathAsync(path: string): Promise<void> {
  const file = await open(path);
  await file.sync().finally(() => file.close());
}

/**
 * Calls fsync on a file or directory, so that its content survives a power loss. The `flush` option
 * of a write is no substitute, because Node ignores it before 20.10.
 */
export function syncPath(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
