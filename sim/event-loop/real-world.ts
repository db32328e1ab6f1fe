/** The borders between simulated asynchronous code and the real process that it runs in. */
import asyncHooks from 'node:async_hooks';
import type { EventEmitter } from 'node:events';
import { PROCESS_ADVICE } from '../tripwires/check.ts';
import { guard } from '../tripwires/guard.ts';
import { type AnyFunction, withoutTripwires } from '../tripwires.ts';

/** The kinds of async resource that Node itself creates. */
const NATIVE: ReadonlySet<string> = new Set([
  ...Object.keys((asyncHooks as { asyncWrapProviders?: object }).asyncWrapProviders ?? {}),
  ...['Timeout', 'Immediate'],
]);
/**
 * Work in memory creates these too, as does a signal listener. The forms that use a thread or a file
 * have tripwires.
 */
const HARMLESS = /^(?:ZLIB|BLOBREADER|HTTPINCOMINGMESSAGE|SIGNALWRAP|\w+REQUEST)$/;

/**
 * Reports real timers and I/O that no tripwire saw, such as a dynamic `import` or a `setTimeout`
 * that was saved before the tripwires were installed. Returns a function that ends the watch.
 */
export function watchRealIo(
  isSimulated: () => boolean,
  onStarted: (kind: string) => void,
): () => void {
  const init = (_id: number, kind: string, _trigger: number, resource: object): void => {
    if (kind === 'PROMISE' || !NATIVE.has(kind) || HARMLESS.test(kind) || !isSimulated()) return;
    // A `Worker` that was saved early has no other place at which it can be stopped.
    if (kind === 'WORKER') guard(resource, 'Worker', ['startThread'], PROCESS_ADVICE);
    onStarted(kind);
  };
  const hook = asyncHooks.createHook({ init }).enable();
  return () => void hook.disable();
}

/** Takes all unhandled rejections away from the test runner. Returns a function that undoes this. */
export function takeRejections(listener: (reason: unknown) => void): () => void {
  const others = process.rawListeners('unhandledRejection') as (() => void)[];
  process.removeAllListeners('unhandledRejection').on('unhandledRejection', listener);
  return () => {
    process.off('unhandledRejection', listener);
    for (const other of others) process.on('unhandledRejection', other);
  };
}

/**
 * Returns a function that removes the listeners added to `process` since this call. An agent's
 * handler for SIGINT or `uncaughtException` would otherwise stay in the test runner.
 */
export function confineListeners(): () => void {
  const emitter: EventEmitter = process;
  const before = new Map(emitter.eventNames().map((name) => [name, emitter.rawListeners(name)]));
  return () => {
    for (const name of emitter.eventNames()) {
      const added = emitter.rawListeners(name).filter((each) => !before.get(name)?.includes(each));
      for (const listener of added) emitter.off(name, listener as () => void);
    }
  };
}

/** Stands in for `fs.write` to standard output or error, which is how loggers such as pino print. */
export function outputSubstitute(what: string, [fd]: readonly unknown[]): AnyFunction | undefined {
  if (!/^node:fs\.write(?:Sync)?$/.test(what) || (fd !== 1 && fd !== 2)) return undefined;
  return (_fd: number, data: string | Uint8Array, ...rest: unknown[]) => {
    const [offset = 0, length = Infinity] = rest.filter((each) => typeof each === 'number');
    const bytes =
      typeof data === 'string' ? Buffer.from(data) : data.subarray(offset, offset + length);
    (fd === 1 ? process.stdout : process.stderr).write(bytes);
    const callback = rest.at(-1);
    if (typeof callback === 'function') process.nextTick(callback, null, bytes.length, data);
    return bytes.length;
  };
}

/** Lets simulated code print, as with `console.log`. Returns a function that undoes this. */
export function allowOutput(stream: NodeJS.WriteStream): () => void {
  const { write } = stream;
  stream.write = (...args: unknown[]) =>
    withoutTripwires(() => Reflect.apply(write, stream, args) as boolean);
  return () => {
    stream.write = write;
  };
}
