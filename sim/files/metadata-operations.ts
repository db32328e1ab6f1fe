/** The functions of `node:fs` that read and set attributes. Each export has Node's name. */
import { constants, Stats } from 'node:fs';
import { PAGE_BYTES } from '../../src/util/pages.ts';
import { encodeName, integerOf, modeOf, optionsOf, pathOf, timeMsOf } from './arguments.ts';
import { Errno, hasCode, Unsupported } from './errors.ts';
import type { Kernel } from './kernel.ts';
import { type Operation, systemCall } from './operation.ts';
import type { Inode } from './tree.ts';
import { DISK_BYTES } from './volume.ts';

const EXT4_MAGIC = 0xef53;

export function stat(kernel: Kernel, file: unknown, given?: unknown): Operation<Stats> {
  return onPath(kernel, 'stat', file, statsReader(given));
}

export function lstat(kernel: Kernel, file: unknown, given?: unknown): Operation<Stats> {
  return onPath(kernel, 'lstat', file, statsReader(given));
}

export function fstat(kernel: Kernel, fd: number, given?: unknown): Operation<Stats> {
  return onDescriptor(kernel, 'fstat', fd, statsReader(given));
}

export function statfs(kernel: Kernel, file: unknown, given?: unknown): Operation<object> {
  refuseBigint(given);
  return onPath(kernel, 'statfs', file, () => {
    const [all, free] = [DISK_BYTES / PAGE_BYTES, kernel.volume.freeBytes() / PAGE_BYTES];
    const space = { bsize: PAGE_BYTES, blocks: all, bfree: free, bavail: free };
    return { type: EXT4_MAGIC, ...space, files: all, ffree: free };
  });
}

export function access(kernel: Kernel, file: unknown, mode?: unknown): Operation {
  const wantsToExecute = (integerOf('mode', mode ?? 0, 7) & constants.X_OK) !== 0;
  return onPath(kernel, 'access', file, ({ isDirectory, permissions }) => {
    if (wantsToExecute && !isDirectory && (permissions & 0o111) === 0) throw new Errno('EACCES');
  });
}

export function* exists(kernel: Kernel, file: unknown): Operation<boolean> {
  try {
    yield* access(kernel, file);
    return true;
  } catch (error) {
    if (hasCode(error, 'ERR_DWCP_UNSUPPORTED')) throw error;
    return false;
  }
}

export function realpath(
  kernel: Kernel,
  file: unknown,
  given?: unknown,
): Operation<string | Buffer> {
  const options = optionsOf(given);
  return onPath(kernel, 'realpath', file, () => encodeName(kernel.absolute(pathOf(file)), options));
}

export function chmod(kernel: Kernel, file: unknown, mode: unknown): Operation {
  return onPath(kernel, 'chmod', file, setter(kernel, { permissions: modeOf(mode) & 0o7777 }));
}

export function fchmod(kernel: Kernel, fd: number, mode: unknown): Operation {
  return onDescriptor(kernel, 'fchmod', fd, setter(kernel, { permissions: modeOf(mode) & 0o7777 }));
}

export function chown(kernel: Kernel, file: unknown, uid: unknown, gid: unknown): Operation {
  return onPath(kernel, 'chown', file, setter(kernel, ownerOf(uid, gid)));
}

export function fchown(kernel: Kernel, fd: number, uid: unknown, gid: unknown): Operation {
  return onDescriptor(kernel, 'fchown', fd, setter(kernel, ownerOf(uid, gid)));
}

export function utimes(kernel: Kernel, file: unknown, atime: unknown, mtime: unknown): Operation {
  const times = { atimeMs: timeMsOf(atime), mtimeMs: timeMsOf(mtime) };
  return onPath(kernel, 'utime', file, setter(kernel, times));
}

export function futimes(kernel: Kernel, fd: number, atime: unknown, mtime: unknown): Operation {
  const times = { atimeMs: timeMsOf(atime), mtimeMs: timeMsOf(mtime) };
  return onDescriptor(kernel, 'futime', fd, setter(kernel, times));
}

type Use<T> = (inode: Inode) => T;

function onPath<T>(kernel: Kernel, syscall: string, file: unknown, use: Use<T>): Operation<T> {
  const call = { syscall, path: pathOf(file) };
  return systemCall(call, () => use(kernel.inodeAt(call.path)));
}

function onDescriptor<T>(kernel: Kernel, syscall: string, fd: number, use: Use<T>): Operation<T> {
  return systemCall({ syscall }, () => use(kernel.inodeOf(fd)));
}

function setter({ host }: Kernel, attributes: Partial<Inode>): Use<void> {
  return (inode) => void Object.assign(inode, attributes, { ctimeMs: host.clock.wallMs() });
}

/** -1 leaves an id as it is. */
function ownerOf(uid: unknown, gid: unknown): Partial<Inode> {
  const changed = Object.entries({ uid, gid }).filter(([, id]) => id !== -1);
  return Object.fromEntries(changed.map(([name, id]) => [name, integerOf(name, id, 2 ** 32 - 1)]));
}

function refuseBigint(given: unknown): void {
  if (optionsOf(given).bigint) throw new Unsupported('the option `bigint`');
}

function statsReader(given: unknown): Use<Stats> {
  refuseBigint(given);
  return (inode) => {
    const { ino, uid, gid, isDirectory, permissions, contents } = inode;
    const { atimeMs, mtimeMs, ctimeMs, birthtimeMs } = inode;
    const times = { atimeMs, mtimeMs, ctimeMs, birthtimeMs };
    const dates = Object.entries(times).map(([name, ms]) => [name.slice(0, -2), new Date(ms)]);
    const fields = {
      dev: 1,
      mode: (isDirectory ? constants.S_IFDIR : constants.S_IFREG) | permissions,
      nlink: 1,
      uid,
      gid,
      rdev: 0,
      blksize: PAGE_BYTES,
      ino,
      size: isDirectory ? PAGE_BYTES : contents.size,
      blocks: (contents.pageCount * PAGE_BYTES) / 512,
    };
    return Object.assign(Object.create(Stats.prototype), fields, times, Object.fromEntries(dates));
  };
}
