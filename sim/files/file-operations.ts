/** The functions of `node:fs` that read and write contents. Each export has Node's name. */
import { constants } from 'node:fs';
import {
  bytesOf,
  flagsOf,
  integerOf,
  modeOf,
  type Options,
  optionsOf,
  pathOf,
  positionOf,
  rangeOf,
  throwIfAborted,
  viewOf,
} from './arguments.ts';
import { Errno } from './errors.ts';
import type { Kernel } from './kernel.ts';
import { type Operation, systemCall } from './operation.ts';

/** Node writes a file in pieces of this size, and others can see it grow. */
const CHUNK_BYTES = 512 * 1024;
const READ_FILE_BYTES_MAX = 2 ** 31 - 1;

export function open(
  kernel: Kernel,
  file: unknown,
  flags?: unknown,
  mode?: unknown,
): Operation<number> {
  const args = [pathOf(file), flagsOf(flags ?? 'r'), modeOf(mode ?? 0o666)] as const;
  return systemCall({ syscall: 'open', path: args[0] }, () => kernel.open(...args));
}

export function close(kernel: Kernel, fd: number): Operation {
  return systemCall({ syscall: 'close' }, () => kernel.close(fd));
}

export function read(
  kernel: Kernel,
  fd: number,
  buffer: unknown,
  ...rest: unknown[]
): Operation<number> {
  const [into, position] = rangeOf(buffer, rest);
  return systemCall({ syscall: 'read' }, () =>
    into.length === 0 ? 0 : kernel.read(fd, into, position),
  );
}

export function readv(
  kernel: Kernel,
  fd: number,
  buffers: readonly unknown[],
  position?: unknown,
): Operation<number> {
  const views = buffers.map(viewOf);
  const start = positionOf(position);
  const next = (done: number, into: Uint8Array): number =>
    done + kernel.read(fd, into, start === null ? null : start + done);
  return systemCall({ syscall: 'read' }, () => views.reduce(next, 0));
}

export function write(
  kernel: Kernel,
  fd: number,
  data: unknown,
  ...rest: unknown[]
): Operation<number> {
  const [bytes, position] =
    typeof data === 'string' ? [bytesOf(data, rest[1]), positionOf(rest[0])] : rangeOf(data, rest);
  return systemCall({ syscall: 'write' }, () => kernel.write(fd, bytes, position));
}

export function writev(
  kernel: Kernel,
  fd: number,
  buffers: readonly unknown[],
  position?: unknown,
): Operation<number> {
  return write(kernel, fd, Buffer.concat(buffers.map(viewOf)), { position });
}

export function fsync(kernel: Kernel, fd: number): Operation {
  return systemCall({ syscall: 'fsync' }, () => kernel.volume.sync(kernel.inodeOf(fd)));
}

export function fdatasync(kernel: Kernel, fd: number): Operation {
  return systemCall({ syscall: 'fdatasync' }, () => kernel.volume.sync(kernel.inodeOf(fd)));
}

export function ftruncate(kernel: Kernel, fd: number, length: unknown = 0): Operation {
  const size = integerOf('len', typeof length === 'number' ? Math.max(0, length) : length);
  return systemCall({ syscall: 'ftruncate' }, () => kernel.truncate(fd, size));
}

export function truncate(kernel: Kernel, file: unknown, length?: unknown): Operation {
  return withFile(kernel, file, ['r+'], (fd) => ftruncate(kernel, fd, length));
}

export function* readFile(
  kernel: Kernel,
  file: unknown,
  given?: unknown,
): Operation<Buffer | string> {
  const options = optionsOf(given);
  yield* failIfAborted(options);
  return yield* withFile(kernel, file, [options.flag], function* (fd) {
    const bytes = yield* systemCall({ syscall: 'read' }, () => {
      throwIfAborted(options);
      const length = kernel.bytesLeft(fd);
      if (length > READ_FILE_BYTES_MAX) {
        const error = new RangeError(`File size (${length}) is greater than 2 GiB`);
        throw Object.assign(error, { code: 'ERR_FS_FILE_TOO_LARGE' });
      }
      const into = Buffer.alloc(length);
      kernel.read(fd, into, null);
      return into;
    });
    return options.encoding ? bytes.toString(options.encoding as BufferEncoding) : bytes;
  });
}

export function* writeFile(
  kernel: Kernel,
  file: unknown,
  data: unknown,
  given?: unknown,
): Operation {
  const options = optionsOf(given);
  const bytes = bytesOf(data, options.encoding);
  yield* failIfAborted(options);
  yield* withFile(kernel, file, [options.flag || 'w', options.mode], function* (fd) {
    for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
      throwIfAborted(options);
      yield* write(kernel, fd, bytes.subarray(at, at + CHUNK_BYTES));
    }
    if (options.flush) yield* fsync(kernel, fd);
  });
}

export function appendFile(
  kernel: Kernel,
  file: unknown,
  data: unknown,
  given?: unknown,
): Operation {
  const options = optionsOf(given);
  return writeFile(kernel, file, data, { ...options, flag: options.flag || 'a' });
}

export function* copyFile(kernel: Kernel, from: unknown, to: unknown, mode?: unknown): Operation {
  const call = { syscall: 'copyfile', path: pathOf(from), dest: pathOf(to) };
  const how = integerOf('mode', mode ?? 0, 7);
  const exclusive = (how & constants.COPYFILE_EXCL) === 0 ? 0 : constants.O_EXCL;
  const source = yield* systemCall(call, () => kernel.open(call.path, constants.O_RDONLY, 0));
  let target: number | null = null;
  try {
    const flags = constants.O_WRONLY | constants.O_CREAT | exclusive;
    const fd = yield* systemCall(call, () => kernel.open(call.dest, flags, 0));
    target = fd;
    if (kernel.inodeOf(fd) === kernel.inodeOf(source)) return;
    kernel.inodeOf(fd).permissions = kernel.inodeOf(source).permissions;
    kernel.truncate(fd, 0);
    const chunk = new Uint8Array(Math.min(CHUNK_BYTES, kernel.inodeOf(source).contents.size));
    const copyChunk = (): number => {
      try {
        if ((how & constants.COPYFILE_FICLONE_FORCE) !== 0) throw new Errno('ENOTSUP');
        return kernel.write(fd, chunk.subarray(0, kernel.read(source, chunk, null)), null);
      } catch (error) {
        // As libuv does.
        kernel.unlink(call.dest);
        throw error;
      }
    };
    while ((yield* systemCall(call, copyChunk)) > 0);
  } finally {
    kernel.close(source);
    if (target !== null) kernel.close(target);
  }
}

/** It waits first, because a callback gets this error, unlike one about the arguments. */
function* failIfAborted(options: Options): Operation {
  if (options.signal?.aborted) yield 'open';
  throwIfAborted(options);
}

/** `file` is a descriptor, which stays open, or a path. */
function* withFile<T>(
  kernel: Kernel,
  file: unknown,
  how: readonly [flags: unknown, mode?: unknown],
  use: (fd: number) => Operation<T>,
): Operation<T> {
  if (typeof file === 'number') return yield* use(file);
  const fd = yield* open(kernel, file, ...how);
  try {
    return yield* use(fd);
  } finally {
    yield* close(kernel, fd);
  }
}
