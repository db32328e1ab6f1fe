/** The drivers' records on the host's own file system. */
import {
  close,
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import { syncPaths } from '../../native.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { attempt } from '../../util/steps.ts';

let failedStatCount = 0;

/** A text that changes whenever the record does, and costs far less than reading it. */
export function fileChangeStampOf(path: string): string {
  try {
    const stats = statSync(path, { throwIfNoEntry: false });
    return stats ? `${stats.ino}:${stats.size}:${stats.ctimeMs}` : 'absent';
  } catch {
    failedStatCount += 1;
    return `unknown:${failedStatCount}`;
  }
}

/**
 * Freeing the replaced file's blocks can wait for a busy disk. That happens when it is last closed,
 * so it is held open here and closed off the event loop.
 */
function replace(from: string, to: string): void {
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
  writeFileSync(temporaryPath, text, { mode });
  if (isDurable) syncPath(temporaryPath);
  replace(temporaryPath, path);
  if (isDurable) syncPath(dirname(path));
}

/** Only the owner may read them, because some hold the passwords of consoles. */
export const REAL_RECORD_FILES: RecordFiles = {
  read: (path) => readFileSync(path, 'utf8'),
  list: (directory) => readdirSync(directory),
  write: (path, text, durability) =>
    replaceFile(path, text, { mode: 0o600, isDurable: durability === 'durable' }),
  makeDirectory: (path, durability) => {
    const firstCreatedDirectory = mkdirSync(path, { recursive: true, mode: 0o700 });
    if (firstCreatedDirectory === undefined || durability !== 'durable') return;
    for (
      let createdDirectory = path;
      createdDirectory.startsWith(firstCreatedDirectory);
      createdDirectory = dirname(createdDirectory)
    )
      syncPath(dirname(createdDirectory));
  },
  rename: replace,
  remove: (path, durability) => {
    rmSync(path, { force: true });
    if (durability === 'durable') syncPath(dirname(path));
  },
  sync: (paths, done) => completeFromPromise(() => syncPaths(paths), done),
};

/** Calls fsync on a file or directory, so that its content survives a power loss. */
function syncPath(path: string): void {
  const fd = openSync(path, 'r');
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}
