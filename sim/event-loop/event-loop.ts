/**
 * Runs asynchronous code inside a world. After each event it runs all promise jobs, so code after
 * an `await` runs at the simulated instant at which its promise settled. The whole run is one
 * synchronous call, which keeps the test runner and other simulations out of it.
 */
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks';
import { inspect } from 'node:util';
import { SimFiles } from '../files/files.ts';
import { simulateNodeNetwork } from '../sockets/node-network.ts';
import type { SimTcp } from '../transport/tcp.ts';
import type { Substitutes } from '../tripwires/check.ts';
import {
  type AnyFunction,
  areTripwiresActive,
  currentCallSite,
  intercept,
  refuseLeftovers,
  withoutTripwires,
} from '../tripwires.ts';
import type { SimEvent } from '../world/event-queue.ts';
import type { SimHost, World } from '../world/world.ts';
import { ENDLESS_JOBS, JobQueue } from './job-queue.ts';
import { type MemoryOfHost, machineSubstitutes } from './machine.ts';
import { OutsidePromises } from './outside-promises.ts';
import { hostProcess, observerProcess, type SimProcess } from './process.ts';
import { SeededBytes } from './random-bytes.ts';
import {
  allowOutput,
  confineListeners,
  outputSubstitute,
  takeRejections,
  watchRealIo,
} from './real-world.ts';
import {
  clockSubstitutes,
  collectorSubstitutes,
  randomSubstitutes,
  timerSubstitutes,
  zlibSubstitutes,
} from './substitutes.ts';
import { SimTimers } from './timers.ts';

/**
 * The process to which the running code belongs. It follows promises, ticks and timers, also after
 * the run, so that an agent that is woken then is still kept from the real machine.
 */
const running = new AsyncLocalStorage<SimProcess>();

export class SimEventLoop implements Disposable {
  readonly observer: SimProcess;
  readonly timers: SimTimers;
  readonly files: SimFiles;
  hasEnded = false;
  readonly #world: World;
  readonly #isExpected: (error: unknown, process: SimProcess) => boolean;
  readonly #jobs: JobQueue;
  readonly #processes = new Map<SimHost, SimProcess>();
  /** Entering a process's scope is much cheaper than `running.run`, which copies the context. */
  readonly #scopes = new WeakMap<SimProcess, AsyncResource>();
  readonly #undo: readonly (() => void)[];

  /** An error that nothing caught fails the run, unless `isExpected` returns true for it. */
  constructor(
    tcp: SimTcp,
    memoryOf: MemoryOfHost,
    isExpected: (error: unknown, process: SimProcess) => boolean,
  ) {
    const { world } = tcp;
    this.#world = world;
    this.#isExpected = isExpected;
    this.#jobs = new JobQueue(() => this.#violate('endless-loop', ENDLESS_JOBS));
    this.observer = observerProcess(world);
    const current = (): SimProcess => this.#current();
    const call = (callback: () => void): void => this.#call(callback);
    this.timers = new SimTimers(current, call);
    this.files = new SimFiles({ current, failRun: (error) => this.fail('tripwire', error) });
    const bytes = new SeededBytes(current, this.timers, simulatedCaller);
    const network = simulateNodeNetwork({ tcp, timers: this.timers, current, call });
    const substitutes: Substitutes = {
      ...network.substitutes,
      ...machineSubstitutes(current, memoryOf),
      ...collectorSubstitutes(),
      ...zlibSubstitutes(this.timers),
      ...clockSubstitutes(current),
      ...randomSubstitutes(current),
      ...bytes.substitutes(),
      ...timerSubstitutes(this.timers),
      'process.nextTick': this.#queueing((job) => process.nextTick(job)),
      queueMicrotask: this.#queueing((job) => queueMicrotask(job)),
    };
    const outside = new OutsidePromises(() =>
      isSimulated() ? `${current().name}: the code at ${simulatedCaller()}` : null,
    );
    world.checkers.push({ name: 'tripwire', audit: () => outside.audit() });
    this.#undo = [
      outside.stop,
      intercept({
        isSimulated,
        substitute: (what, args) =>
          substitutes[what] ?? outputSubstitute(what, args) ?? this.files.substitute(what, args),
        tripped: (error) => this.fail('tripwire', error),
      }),
      allowOutput(process.stdout),
      allowOutput(process.stderr),
      confineListeners(),
      takeRejections((reason) => this.#escaped('unhandled-rejection', reason)),
      watchRealIo(
        () => areTripwiresActive() && isSimulated(),
        (kind) => this.#startedRealIo(kind),
      ),
      () => bytes.end(),
      network.end,
    ];
    world.perform = (event) => this.#perform(event);
  }

  processOf(host: SimHost): SimProcess {
    const known = this.#processes.get(host);
    if (known?.isAlive()) return known;
    const started = hostProcess(host);
    this.#processes.set(host, started);
    return started;
  }

  /** True while the test's own code runs, and not that of a host. */
  isObserving(): boolean {
    return running.getStore() === this.observer;
  }

  /** Runs the test's own code between two events. */
  observe(code: () => void): void {
    this.#scopeOf(this.observer).runInAsyncScope(code);
    this.#jobs.drain();
  }

  /** Fails the run because the current process threw `error`. */
  fail(checker: string, error: unknown): void {
    const what = error instanceof Error ? `${error.name}: ${error.message}` : inspect(error);
    // As a cause, the error shows its stack when printed, but stays out of hashes and JSON.
    this.#violate(checker, what, new Error(what, { cause: error }));
  }

  [Symbol.dispose](): void {
    for (const undo of this.#undo) undo();
    this.#jobs[Symbol.dispose]();
    this.hasEnded = true;
    refuseLeftovers(isSimulated);
  }

  #perform(event: SimEvent): void {
    const process = event.owner === null ? this.observer : this.processOf(event.owner as SimHost);
    try {
      this.#scopeOf(process).runInAsyncScope(event.run, null, event);
    } finally {
      this.#jobs.drain();
    }
  }

  #scopeOf(process: SimProcess): AsyncResource {
    const known = this.#scopes.get(process);
    if (known !== undefined) return known;
    const scope = running.run(process, () => new AsyncResource('SimProcess'));
    this.#scopes.set(process, scope);
    return scope;
  }

  #current(): SimProcess {
    return running.getStore() ?? this.observer;
  }

  #call(callback: () => void): void {
    try {
      callback();
    } catch (error) {
      this.#escaped('uncaught', error);
    }
  }

  #escaped(checker: string, error: unknown): void {
    if (!this.#isExpected(error, this.#current())) this.fail(checker, error);
  }

  /** Wraps `nextTick` or `queueMicrotask`, so that an exception fails the run and not the process. */
  #queueing(queue: (job: () => void) => void): AnyFunction {
    return (callback: (...args: unknown[]) => void, ...args: unknown[]) => {
      const job = (): void => {
        if (this.#jobs.count()) this.#call(() => callback(...args));
      };
      withoutTripwires(() => queue(job));
    };
  }

  #startedRealIo(kind: string): void {
    const what = `real I/O or a real timer (${kind}) was started at ${simulatedCaller()}, and cannot finish in a simulation`;
    this.#violate(
      'tripwire',
      `${what}: give the agent a fake from setUp. Load modules before the run, and dwcp/sim before them, as with node --import dwcp/sim`,
    );
  }

  #violate(checker: string, what: string, details: unknown = null): void {
    this.#world.violate(checker, `${this.#current().name}: ${what}`, details);
  }
}

function simulatedCaller(): string {
  return currentCallSite(/[\\/]sim[\\/](?:event-loop|world)[\\/]/);
}

function isSimulated(): boolean {
  return running.getStore() !== undefined;
}
