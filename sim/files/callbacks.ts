/** The synchronous functions, callback functions and streams of `node:fs`, on one host's files. */
import fs from 'node:fs';
import type { AnyFunction } from '../tripwires.ts';
import { optionsOf } from './arguments.ts';
import { hasCode, invalid } from './errors.ts';
import type { HostFiles } from './host-files.ts';

const { ReadStream, WriteStream } = fs;
const READ_BYTES_DEFAULT = 16_384;
/** These also pass the caller's buffer to their callback. */
const TRANSFERS: ReadonlySet<string> = new Set(['read', 'readv', 'write', 'writev']);
const USED_BY_STREAMS = ['open', 'close', 'fsync', 'read', 'write', 'writev'];

/** `name` is without its `Sync`. */
export function syncFunction(files: HostFiles, name: string): AnyFunction {
  return (...args: unknown[]) => {
    try {
      return files.callSync(name, ...args);
    } catch (error) {
      const isMissing = hasCode(error, 'ENOENT') || hasCode(error, 'ENOTDIR');
      const mayBeMissing = /^l?stat$/.test(name) && optionsOf(args[1]).throwIfNoEntry === false;
      if (isMissing && mayBeMissing) return undefined;
      throw error;
    }
  };
}

export function callbackFunction(files: HostFiles, name: string): AnyFunction {
  return (...given: unknown[]) => {
    const hasCallback = typeof given.at(-1) === 'function';
    const callback = hasCallback ? (given.pop() as AnyFunction) : rethrow;
    const [fd, ...rest] = given;
    const args = name === 'read' ? [fd, ...withReadBuffer(rest)] : given;
    const result = files.call(name, ...args);
    if (!hasCallback && name !== 'close') throw invalid('TYPE', 'cb', given.at(-1));
    const answer = (value: unknown): unknown[] => {
      if (name === 'exists') return [value];
      if (TRANSFERS.has(name)) return [null, value, args[1]];
      return value === undefined ? [null] : [null, value];
    };
    // In a tick of its own, an exception of the callback is uncaught, and no rejection.
    result.then(
      (value) => process.nextTick(callback, ...answer(value)),
      (error) => process.nextTick(callback, error),
    );
  };
}

/** The buffer of a `read` may be among its options, or be left out. */
export function withReadBuffer(args: readonly unknown[]): readonly unknown[] {
  if (ArrayBuffer.isView(args[0])) return args;
  const options = (args[0] ?? {}) as { buffer?: unknown };
  if (typeof options !== 'object') throw invalid('TYPE', 'buffer', options);
  return [options.buffer ?? Buffer.alloc(READ_BYTES_DEFAULT), options];
}

export type StreamKind = 'createReadStream' | 'createWriteStream';

/** Node's own stream, which takes the functions that it calls as an option. */
export function createStream(
  files: HostFiles,
  kind: StreamKind,
  path: unknown,
  options: object,
  overrides: object = {},
): fs.ReadStream | fs.WriteStream {
  const calls = USED_BY_STREAMS.map((name) => [name, callbackFunction(files, name)]);
  const bound = { fs: { ...Object.fromEntries(calls), ...overrides }, ...options };
  return Reflect.construct(kind === 'createReadStream' ? ReadStream : WriteStream, [path, bound]);
}

function rethrow(error: unknown): void {
  if (error !== null) throw error;
}
