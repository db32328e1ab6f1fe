/** The functions of `node:fs` that list and change directories. Each export has Node's name. */
import { Dirent } from 'node:fs';
import { posix } from 'node:path';
import { encodeName, modeOf, optionsOf, pathOf } from './arguments.ts';
import { hasCode, Unsupported } from './errors.ts';
import type { Kernel } from './kernel.ts';
import { type Operation, systemCall } from './operation.ts';

const LETTERS = 'abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789';
/** libuv's numbers for the kinds of entry. */
const DIRENT = { file: 1, directory: 2 };

/** With `recursive`, it returns the first directory that it created. */
export function mkdir(
  kernel: Kernel,
  directory: unknown,
  given?: unknown,
): Operation<string | undefined> {
  const path = pathOf(directory);
  const options = typeof given === 'object' ? optionsOf(given) : { mode: given };
  const mode = modeOf(options.mode ?? 0o777);
  const create = (at: string): string | undefined => {
    try {
      kernel.mkdir(at, mode);
      return options.recursive ? at : undefined;
    } catch (error) {
      if (!options.recursive) throw error;
      if (hasCode(error, 'EEXIST') && kernel.inodeAt(at).isDirectory) return undefined;
      if (!hasCode(error, 'ENOENT') || at === '') throw error;
      const first = create(posix.dirname(at));
      const last = create(at);
      return first ?? last;
    }
  };
  return systemCall({ syscall: 'mkdir', path }, () => create(path));
}

export function* mkdtemp(
  kernel: Kernel,
  start: unknown,
  given?: unknown,
): Operation<string | Buffer> {
  const prefix = pathOf(start);
  const options = optionsOf(given);
  const chance = kernel.host.random('files/mkdtemp');
  for (;;) {
    const letters = Array.from({ length: 6 }, () => LETTERS[chance.below(LETTERS.length)]);
    const path = prefix + letters.join('');
    try {
      yield* systemCall({ syscall: 'mkdtemp', path }, () => kernel.mkdir(path, 0o700));
      return encodeName(path, options);
    } catch (error) {
      if (!hasCode(error, 'EEXIST')) throw error;
    }
  }
}

export function* readdir(kernel: Kernel, top: unknown, given?: unknown): Operation<unknown[]> {
  const options = optionsOf(given);
  const found: unknown[] = [];
  const directories = [{ path: pathOf(top), prefix: '' }];
  for (const { path, prefix } of directories) {
    const entries = yield* systemCall({ syscall: 'scandir', path }, () => kernel.entries(path));
    for (const [name, { isDirectory }] of entries) {
      const kind = isDirectory ? DIRENT.directory : DIRENT.file;
      found.push(
        options.withFileTypes
          ? Reflect.construct(Dirent, [encodeName(name, options), kind, path])
          : encodeName(prefix + name, options),
      );
      if (!options.recursive || !isDirectory) continue;
      directories.push({ path: posix.join(path, name), prefix: `${prefix}${name}/` });
    }
  }
  return found;
}

export function rename(kernel: Kernel, from: unknown, to: unknown): Operation {
  const call = { syscall: 'rename', path: pathOf(from), dest: pathOf(to) };
  return systemCall(call, () => kernel.rename(call.path, call.dest));
}

export function unlink(kernel: Kernel, file: unknown): Operation {
  const path = pathOf(file);
  return systemCall({ syscall: 'unlink', path }, () => kernel.unlink(path));
}

export function rmdir(kernel: Kernel, directory: unknown, given?: unknown): Operation {
  const path = pathOf(directory);
  if (optionsOf(given).recursive) throw new Unsupported('rmdir with `recursive`: use rm');
  return systemCall({ syscall: 'rmdir', path }, () => kernel.rmdir(path));
}

export function* rm(kernel: Kernel, file: unknown, given?: unknown): Operation {
  const path = pathOf(file);
  const { force, recursive } = optionsOf(given);
  try {
    const inode = yield* systemCall({ syscall: 'lstat', path }, () => kernel.inodeAt(path));
    if (!inode.isDirectory) return yield* unlink(kernel, path);
    if (!recursive) {
      const error = new Error(`Path is a directory: rm returned EISDIR (is a directory) ${path}`);
      throw Object.assign(error, { code: 'ERR_FS_EISDIR', errno: 21, syscall: 'rm', path });
    }
    for (const name of yield* readdir(kernel, path)) {
      yield* rm(kernel, `${path}/${name}`, { force: true, recursive });
    }
    yield* rmdir(kernel, path);
  } catch (error) {
    if (!(force && hasCode(error, 'ENOENT'))) throw error;
  }
}
