/** Writes this host's cache of a file that a VM's process has open to its storage. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:fs';
import { text } from 'node:stream/consumers';
import { storage, withFile } from '../../storage/storage.ts';
import { type AccountIds, effectiveIdsOf } from '../host/account.ts';

/** Node has no name for it. Such a descriptor needs no right to the file. */
const O_PATH = 0o10000000;
const SYNC_TIMEOUT_MS = 600_000;

/**
 * `descriptor` is a link in `/proc/PID/fd`. The file is opened again, because a flush through QEMU's
 * own descriptor would hide a failed write from QEMU.
 */
export async function flushFileOf(pid: number, descriptor: string): Promise<void> {
  try {
    await withFile(descriptor, constants.O_RDONLY, (file) =>
      storage.fdatasync(file).catch(ignoreUnsyncableError),
    );
  } catch (error) {
    // A file server that squashes root lets only the VM's user open a private image.
    const account = (error as NodeJS.ErrnoException).code === 'EACCES' && effectiveIdsOf(pid);
    if (!account) throw error;
    await withFile(descriptor, O_PATH, ({ fd }) => flushAs(account, fd));
  }
}

/** A file system that cannot be written, such as a disc's, has nothing to flush. */
function ignoreUnsyncableError(error: NodeJS.ErrnoException): void {
  if (error.code !== 'EINVAL') throw error;
}

async function flushAs({ uid, gid, groups }: AccountIds, fd: number): Promise<void> {
  const account = [`--reuid=${uid}`, `--regid=${gid}`, `--groups=${[gid, ...groups].join()}`];
  const child = spawn('setpriv', [...account, 'sync', '--data', '/proc/self/fd/3'], {
    stdio: ['ignore', 'ignore', 'pipe', fd],
    timeout: SYNC_TIMEOUT_MS,
    killSignal: 'SIGKILL',
  });
  const [[status], output] = await Promise.all([
    once(child, 'close'),
    child.stderr ? text(child.stderr) : '',
  ]);
  if (status !== 0) throw new Error(`as user ${uid}: ${output.trim() || 'sync was killed'}`);
}
