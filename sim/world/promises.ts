/**
 * A simulation either runs promise jobs or forbids promises. Otherwise an `async` handler would stop
 * at its first `await`, and the run would pass without having tested it.
 */
import { setImmediate } from 'node:timers'; // A test may have mocked the global one.
import { inspect } from 'node:util';
import { promiseHooks } from 'node:v8';
import type { PlanShape } from '../arbitraries.ts';
import { currentCallSite } from '../tripwires.ts';
import type { FaultPlan } from './fault-plan.ts';
import type { Scenario, Timing } from './scenario.ts';
import type { World } from './world.ts';

/** A scenario that runs promise jobs. It must be simulated inside `inOwnTask`. */
export interface AsyncScenario<I = unknown, O = unknown> extends Scenario<I, O> {
  readonly openEventLoop: (world: World, timing: Timing) => Disposable;
  readonly drawPlan: (seed: number, shape: PlanShape) => FaultPlan;
  /**
   * Runs a healed world until it has settled, and otherwise fails it. `extraUs` is the time that long
   * faults add. Returns why the world could not settle, if that is no failure.
   */
  readonly settle: (world: World, extraUs: number) => string | null;
  readonly coverage: (world: World) => {
    readonly errors: Readonly<Record<string, number>>;
    readonly warnings: readonly string[];
  };
}

export function isAsync<I, O>(scenario: Scenario<I, O>): scenario is AsyncScenario<I, O> {
  return 'openEventLoop' in scenario;
}

/**
 * Calls `run` from the top of the real event loop. Only there can a simulation run promise jobs,
 * and no job of other code is waiting.
 */
export function inOwnTask<T>(run: () => T): Promise<T> {
  return new Promise((resolve, reject) => {
    setImmediate(() => {
      try {
        resolve(run());
      } catch (error) {
        reject(error);
      }
    });
  });
}

/** Promises are examined in batches, because one is still pending while its handler runs. */
const BATCH = 1_000;

interface Created {
  readonly promise: Promise<unknown>;
  readonly caller: string;
}

/**
 * Fails the run if any handler waits for a promise, or leaves a result or an error in one. An
 * `async` handler that does neither has run completely, and is allowed.
 */
export class PromiseGuard implements Disposable {
  readonly #stop = promiseHooks.onInit((promise, parent) => this.#recordPromise(promise, parent));
  #world: World | null = null;
  #created: Created[] = [];
  #culprit: string | null = null;

  /** Also reports a wait that began before the world existed. */
  reportTo(world: World): void {
    this.#world = world;
    this.#report();
  }

  /** Call it when no handler is running. */
  audit(): void {
    this.#dropHarmless();
    this.#culprit ??= this.#created[0]?.caller ?? null;
    this.#report();
  }

  [Symbol.dispose](): void {
    this.#stop();
  }

  /** Only `await` and `then` create a promise that has a parent. */
  #recordPromise(promise: Promise<unknown>, parent: Promise<unknown> | undefined): void {
    if (this.#culprit !== null) return;
    const caller = currentCallSite(/[\\/]world[\\/]promises\.[jt]s\b/);
    if (this.#created.length === BATCH) this.#dropHarmless();
    if (parent !== undefined) this.#culprit = caller;
    else if (this.#created.length === BATCH) this.#culprit = this.#created[0]?.caller ?? caller;
    else this.#created.push({ promise, caller });
    this.#report();
  }

  /** Only `inspect` can read the state of a promise without waiting for it. */
  #dropHarmless(): void {
    this.#created = this.#created.filter(
      ({ promise }) => !/^Promise \{\s+undefined\b/.test(inspect(promise, { colors: false })),
    );
  }

  #report(): void {
    if (this.#culprit === null) return;
    this.#world?.violate(
      'async',
      `the code at ${this.#culprit} returned a promise; it must be synchronous, because simulate never runs what follows an await. Test asynchronous code with simulateCluster`,
    );
  }
}
