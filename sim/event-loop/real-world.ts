/** The borders between simulated asynchronous code and the real process that it runs in. */
import asyncHooks from 'node:async_hooks';
import { withoutTripwires } from '../tripwires.ts';

/** The kinds of async resource that Node itself creates. */
const NATIVE: ReadonlySet<string> = new Set([
  ...Object.keys((asyncHooks as { asyncWrapProviders?: object }).asyncWrapProviders ?? {}),
  ...['Timeout', 'Immediate'],
]);
/** Work in memory creates these too. The forms that use a thread or a file have tripwires. */
const ALSO_SYNCHRONOUS = /^(?:PROMISE|ZLIB|BLOBREADER|\w+REQUEST)$/;

/**
 * Reports real timers and I/O that no tripwire saw, such as a dynamic `import` or a `setTimeout`
 * that was saved before the tripwires were installed. Returns a function that ends the watch.
 */
export function watchRealIo(onStarted: (kind: string) => void): () => void {
  const init = (_id: number, kind: string): void => {
    if (NATIVE.has(kind) && !ALSO_SYNCHRONOUS.test(kind)) onStarted(kind);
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

/** Lets simulated code print, as with `console.log`. Returns a function that undoes this. */
export function allowOutput(stream: NodeJS.WriteStream): () => void {
  const { write } = stream;
  stream.write = (...args: unknown[]) =>
    withoutTripwires(() => Reflect.apply(write, stream, args) as boolean);
  return () => {
    stream.write = write;
  };
}
