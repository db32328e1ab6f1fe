/** The `HandoverStorageControl` port for a real process. */

import { spawn } from 'node:child_process';
import type { HandoverStorageControl } from '../../../ports/storage-handover.ts';
import { nativeProgramPath } from '../../../util/checkout.ts';
import { DwcpError } from '../../../util/errors.ts';
import { completeFromPromise, toDwcpError } from '../../../util/promised.ts';
import { cephThreadIds, type ProcessIdentity, tracerPidOf } from '../../process/control.ts';
import {
  fileLocksOf,
  linkTargetOf,
  openFdPathsOf,
  workingDirectoryOf,
} from '../../process/find.ts';
import { storage } from '../../storage/storage.ts';
import { resolveImagePath } from '../inventory.ts';
import { requireOpenFilesAnswer } from '../open-storage.ts';
import { flushFileOf } from './flush-file.ts';
import { parkingRecordOf } from './parking-record.ts';
import { type FindSwtpm, SwtpmControl } from './tpm.ts';

const CEPH_UNLOCK_PROGRAM_PATH = nativeProgramPath('dwcp-release');

/** QEMU locks this byte of an image while it may write to it. */
const WRITE_LOCK_BYTE = 101;

export function processStorage(
  identity: ProcessIdentity,
  findSwtpm: FindSwtpm = async () => null,
): HandoverStorageControl {
  const { pid } = identity;
  const tpm = new SwtpmControl(findSwtpm);
  return {
    tpm,
    parkingRecord: parkingRecordOf(identity),
    resolve: (file) => resolveImagePath(file, workingDirectoryOf(pid)),
    flush: (files, done) => completeFromPromise(() => flushOpenFiles(pid, files), done),
    confirmReleased: (done) =>
      completeFromPromise(async () => {
        refuseWriteLocks(pid);
        await flushOpenFiles(pid, null);
        await tpm.release();
      }, done),
    requireAnswers: (done) =>
      completeFromPromise(() => requireOpenFilesAnswer(pid, 'images'), done),
    // Ceph's default of 30 s, and the time for which a source may linger.
    cephStaleClientMs: 38_000,
    hasCephClient: () => cephThreadIds(identity).length > 0,
    thawCephClientOnly: (done) =>
      completeFromPromise(() => startCephUnlockProgram(pid, cephThreadIds(identity)), done),
  };
}

function refuseWriteLocks(pid: number): void {
  // A lock on a whole file, such as the pid file, is not an image's.
  const lock = fileLocksOf(pid).find(
    ({ firstByte, lastByte }) =>
      firstByte > 0 && firstByte <= WRITE_LOCK_BYTE && WRITE_LOCK_BYTE <= lastByte,
  );
  if (lock !== undefined)
    throw new DwcpError('ERR_DWCP_STORAGE', `QEMU still has its write lock on ${lock.file}`);
}

/** Null stands for all of the process's files. */
async function flushOpenFiles(pid: number, files: readonly string[] | null): Promise<void> {
  try {
    for (const descriptor of await descriptorPathsOf(pid, files))
      await flushFileOf(pid, descriptor);
  } catch (error) {
    const what = `cannot flush the source host's cache of ${files?.join(', ') ?? "the VM's files"}: ${toDwcpError(error).message}`;
    const hint = 'Check that storage on the source. With cache=none, QEMU flushes it by itself.';
    throw new DwcpError('ERR_DWCP_STORAGE', what, { hint });
  }
}

/**
 * The process's descriptors for `files`. If a name leads to none, because the file was renamed or
 * passed as a descriptor, these are all of its files.
 */
async function descriptorPathsOf(
  pid: number,
  files: readonly string[] | null,
): Promise<readonly string[]> {
  const paths = openFdPathsOf(pid)?.filter((path) => linkTargetOf(path).startsWith('/'));
  if (paths === undefined)
    throw new DwcpError(
      'ERR_DWCP_STORAGE',
      `process ${pid} has ended, or the agent may not inspect it`,
    );
  const descriptorByCacheKey = new Map(
    await Promise.all(paths.map(async (path) => [await pageCacheKeyOf(path), path] as const)),
  );
  descriptorByCacheKey.delete(null);
  const wantedPageCacheKeys = await Promise.all((files ?? []).map(pageCacheKeyOf));
  const found = wantedPageCacheKeys.flatMap((cache) => descriptorByCacheKey.get(cache) ?? []);
  return found.length === files?.length ? found : [...descriptorByCacheKey.values()];
}

/** Identifies a file's page cache. All nodes of a block device have the same one. */
async function pageCacheKeyOf(path: string): Promise<string | null> {
  const file = await storage.identify(path).catch((error) => {
    if (error.code !== 'ENOENT') throw error;
    return null;
  });
  if (file?.isBlockDevice()) return String(file.rdev);
  return file?.isFile() ? `${file.dev}:${file.ino}` : null;
}

/** Starts `dwcp-release` (`native/release/main.cc`), which ends by itself. */
function startCephUnlockProgram(pid: number, threads: readonly string[]): Promise<void> {
  return new Promise((resolve, reject) => {
    if (threads.length === 0) throw new Error('QEMU has no threads of a Ceph client');
    // It still runs, from the switchover or from an earlier parking.
    if (threads.every((id) => tracerPidOf(Number(id)) !== null)) return resolve();
    const child = spawn(CEPH_UNLOCK_PROGRAM_PATH, [String(pid), ...threads], {
      detached: true,
      env: {},
    });
    let output = '';
    child.once('error', reject);
    child.once('close', () => reject(new Error(output.trim() || 'dwcp-release ended')));
    child.stderr.on('data', (text: Buffer) => {
      output += text;
    });
    child.stdout.once('data', () => {
      for (const pipe of child.stdio) pipe?.destroy();
      child.unref();
      resolve();
    });
  });
}
