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
const HARMLESS = /^(?:ZLIB|BLOBREADER|SIGNALWRAP|\w+REQUEST)$/;

/** Finished work is dropped when this much is remembered. */
const WORK_BATCH = 256;

/** A job of `node:crypto` or `node:zlib`. It has a callback only if it runs on a thread. */
interface Work {
  readonly ondone?: unknown;
  readonly cb?: unknown;
}

/**
 * Reports real timers and I/O that no tripwire saw, such as a dynamic `import` or a `setTimeout`
 * that was saved before the tripwires were installed.
 */
export class RealIoWatch {
  readonly #hook: asyncHooks.AsyncHook;
  #hasStarted = false;
  #work: Work[] = [];

  constructor(isSimulated: () => boolean, onStarted: (kind: string) => void) {
    const init = (_id: number, kind: string, _trigger: number, resource: object): void => {
      if (kind === 'PROMISE' || !NATIVE.has(kind) || !isSimulated()) return;
      if (HARMLESS.test(kind)) return this.#remember(resource);
      // A `Worker` that was saved early has no other place at which it can be stopped.
      if (kind === 'WORKER') guard(resource, 'Worker', ['startThread'], PROCESS_ADVICE);
      this.#hasStarted = true;
      onStarted(kind);
    };
    this.#hook = asyncHooks.createHook({ init }).enable();
  }

  /** Whether something real may call simulated code after the run. */
  get mayCallBack(): boolean {
    return this.#hasStarted || this.#work.some(isOnThread);
  }

  stop(): void {
    this.#hook.disable();
  }

  #remember(work: Work): void {
    if (this.#work.length === WORK_BATCH) this.#work = this.#work.filter(isOnThread).slice(0, 1);
    this.#work.push(work);
  }
}

function isOnThread({ ondone, cb }: Work): boolean {
  return typeof (ondone ?? cb) === 'function';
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
