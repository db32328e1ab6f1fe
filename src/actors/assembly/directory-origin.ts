/**
 * Tells a data directory from a copy of it, which may have forgotten votes and running VMs. One file
 * holds its own birth time, which no copy keeps. Unlike device and inode numbers, it is the same after
 * every reboot. A directory without that file, or on a file system without birth times, is an original.
 */
import { readFile, rm, stat } from 'node:fs/promises';
import { join } from 'node:path';
import type { DiskReserve } from '../../storage/disk-reserve.ts';
import { storageError } from '../../storage/storage-error.ts';
import { replacePrivateFile } from '../../util/replace-file.ts';
import { RejoinNeededError } from '../consensus/cluster-errors.ts';

const ORIGIN_FILE = 'origin';
const UNKNOWN_BIRTH_TIME = '0';

/** Call it with the directory locked, before anything in it is used. */
export async function refuseCopiedDirectory(dataDir: string): Promise<void> {
  if (!(await withOriginFile(dataDir, isCopy))) return;
  const what = `the data directory ${dataDir} is a copy, so it may have forgotten votes and running VMs`;
  throw new RejoinNeededError('ERR_DWCP_STORAGE', what, {
    hint: 'If it was restored from a backup, run: dwcp host rejoin. If you moved it while the agent was stopped, and the original has not run since: dwcp host confirm-data --is-current',
  });
}

/** A new file at each start also shows an older copy that was written over the original. */
export function markDirectoryAsOriginal(dataDir: string, reserve?: DiskReserve): Promise<void> {
  return withOriginFile(dataDir, (file) =>
    writeOrigin(file).catch(
      (error) => reserve?.retry(error, () => writeOrigin(file)) ?? Promise.reject(error),
    ),
  );
}

/** Lets a copy pass as an original. */
export function forgetDirectoryOrigin(dataDir: string): Promise<void> {
  return withOriginFile(dataDir, (file) => rm(file, { force: true }));
}

function withOriginFile<T>(dataDir: string, use: (file: string) => Promise<T>): Promise<T> {
  return use(join(dataDir, ORIGIN_FILE)).catch((error) => {
    throw storageError(dataDir, error);
  });
}

async function isCopy(file: string): Promise<boolean> {
  const recorded = await readFile(file, 'utf8').catch((error: NodeJS.ErrnoException) =>
    error.code === 'ENOENT' ? '' : Promise.reject(error),
  );
  if (recorded === '' || recorded === UNKNOWN_BIRTH_TIME) return false;
  const actual = await birthTimeOf(file);
  return actual !== UNKNOWN_BIRTH_TIME && actual !== recorded;
}

function writeOrigin(file: string): Promise<void> {
  return replacePrivateFile(file, birthTimeOf);
}

async function birthTimeOf(file: string): Promise<string> {
  // Without statx, Node reports the time of the last change instead, even for /proc.
  const hasStatx = (await stat('/proc/self')).birthtimeMs === 0;
  return hasStatx ? `${(await stat(file, { bigint: true })).birthtimeNs}` : UNKNOWN_BIRTH_TIME;
}
