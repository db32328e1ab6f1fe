/** The drivers' records on the host's own file system. */
import { mkdirSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { dirname } from 'node:path';
import { syncPaths } from '../../native.ts';
import type { RecordFiles } from '../../ports/storage.ts';
import { completeFromPromise } from '../../util/promised.ts';
import { renameOver, replaceFile, syncPath } from '../../util/replace-file.ts';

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
  rename: renameOver,
  remove: (path, durability) => {
    rmSync(path, { force: true });
    if (durability === 'durable') syncPath(dirname(path));
  },
  sync: (paths, done) => completeFromPromise(() => syncPaths(paths), done),
};
