/**
 * undici, on which Node's `fetch` is built, keeps one pool of connections and one timer for the whole
 * process. So each simulated process gets a copy of Node's undici, when it first needs one.
 */
import { createRequire } from 'node:module';
import { performance } from 'node:perf_hooks';
import { compileFunction } from 'node:vm';
import type { SimProcess } from '../event-loop/process.ts';
import { bindingOf } from '../tripwires/handles.ts';

/** Where every copy of undici keeps the default dispatcher, by the version of its interface. */
const DISPATCHER_KEYS = [1, 2].map((version) => Symbol.for(`undici.globalDispatcher.${version}`));
/** Node sets a real timer when more timings than these are kept. */
const RESOURCE_TIMINGS = { default: 250, inRun: 2 ** 31 };

const require = createRequire(process.execPath);
let loadBuiltIn: ReturnType<typeof compileFunction> | undefined;

export class SimFetch {
  readonly #current: () => SimProcess;
  /** By process, the global object of its own copy of Node's undici. */
  readonly #globals = new Map<SimProcess, Record<symbol, object>>();
  readonly #undo: (() => void)[] = [];

  constructor(current: () => SimProcess) {
    this.#current = current;
    // Loads Node's undici, which sets the default dispatcher.
    void globalThis.Response;
    for (const key of DISPATCHER_KEYS) {
      const real: object | undefined = Reflect.get(globalThis, key);
      if (real === undefined) continue;
      this.#undo.push(() => Reflect.set(globalThis, key, real));
      // A test's own dispatcher, such as a mock, stays.
      if (!/Mock/.test(real.constructor.name)) Reflect.set(globalThis, key, this.#router(key));
    }
    performance.setResourceTimingBufferSize(RESOURCE_TIMINGS.inRun);
  }

  end(): void {
    for (const undo of this.#undo) undo();
    performance.clearResourceTimings();
    performance.setResourceTimingBufferSize(RESOURCE_TIMINGS.default);
  }

  /** Stands for the dispatcher of whichever process uses it. */
  #router(key: symbol): object {
    const get = (_: object, name: string | symbol): unknown => {
      const dispatcher = this.#globalOfCurrentProcess()[key] as object;
      const member: unknown = Reflect.get(dispatcher, name);
      return typeof member === 'function' ? member.bind(dispatcher) : member;
    };
    return new Proxy({}, { get });
  }

  #globalOfCurrentProcess(): Record<symbol, object> {
    const known = this.#globals.get(this.#current());
    if (known !== undefined) return known;
    const source = bindingOf('natives')['internal/deps/undici/undici'] as string;
    loadBuiltIn ??= compileFunction(source, ['module', 'require', 'globalThis'], {
      filename: 'node:internal/deps/undici/undici',
    });
    const unset = DISPATCHER_KEYS.map((key) => [key, { configurable: true, writable: true }]);
    const own = Object.create(globalThis, Object.fromEntries(unset));
    loadBuiltIn({ exports: {} }, require, own);
    this.#globals.set(this.#current(), own);
    return own;
  }
}
