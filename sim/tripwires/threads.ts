/** Work that Node does on other threads, and that only computes. A simulation does it on its own. */
import zlib from 'node:zlib';
import { ORDERING_ADVICE } from './check.ts';
import { guard } from './guard.ts';

export interface ZlibHandle {
  init(...args: unknown[]): unknown;
  writeSync(...args: unknown[]): void;
}

/** One stream for each kind of native handle. Older releases of Node lack some. */
const ZLIB_STREAMS = [
  'Gzip',
  'BrotliCompress',
  'BrotliDecompress',
  'ZstdCompress',
  'ZstdDecompress',
];

/** What each handle calls after a write. Node passes it only to native code. */
export const zlibCallbacks: WeakMap<ZlibHandle, () => void> = new WeakMap();

export function guardZlib(): void {
  for (const name of ZLIB_STREAMS.filter((each) => each in zlib)) {
    const stream = Reflect.construct(Reflect.get(zlib, name), []) as zlib.Gzip;
    const prototype: ZlibHandle = Object.getPrototypeOf(Reflect.get(stream, '_handle'));
    stream.close();
    prototype.init = new Proxy(prototype.init, {
      apply: (init, handle, args) => {
        zlibCallbacks.set(
          handle,
          args.find((each) => typeof each === 'function'),
        );
        return Reflect.apply(init, handle, args);
      },
    });
    guard(prototype, 'node:zlib', ['write'], ORDERING_ADVICE);
  }
}

/**
 * Also outside a run, because undici starts to compile its parser as it loads, and no real thread
 * could report back once a run has begun.
 */
export function compileWebAssemblyAtOnce(): void {
  // The object is missing under `node --jitless`.
  const webAssembly = Reflect.get(globalThis, 'WebAssembly');
  if (webAssembly === undefined) return;
  const { Module, Instance } = webAssembly;
  webAssembly.compile = async (bytes: unknown): Promise<unknown> => new Module(bytes);
  webAssembly.instantiate = async (source: unknown, imports: unknown): Promise<unknown> => {
    if (source instanceof Module) return new Instance(source, imports);
    const module = new Module(source);
    return { module, instance: new Instance(module, imports) };
  };
}
