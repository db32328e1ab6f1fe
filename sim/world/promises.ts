/**
 * A simulation either runs promise jobs or forbids promises. Otherwise an `async` handler would stop
 * at its first `await`, and the run would pass without having tested it.
 */
import { setImmediate } from 'node:timers'; // A test may have mocked the global one.
import { promiseHooks } from 'node:v8';
import { callerHere } from '../tripwires.ts';
import type { Scenario, Timing } from './scenario.ts';
import type { World } from './world.ts';

/** A scenario that runs promise jobs. It must be simulated inside `inOwnTask`. */
export interface AsyncScenario<I = unknown, O = unknown> extends Scenario<I, O> {
  readonly openEventLoop: (world: World, timing: Timing) => Disposable;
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

/** Fails the run at the first promise that is created, by whichever handler. */
export class PromiseGuard implements Disposable {
  readonly #stop = promiseHooks.onInit(() => this.#created());
  #world: World | null = null;
  #caller: string | null = null;

  /** Also reports a promise that was created before the world. */
  reportTo(world: World): void {
    this.#world = world;
    this.#report();
  }

  [Symbol.dispose](): void {
    this.#stop();
  }

  #created(): void {
    this.#caller ??= callerHere(/[\\/]world[\\/]promises\.[jt]s\b/);
    this.#report();
  }

  #report(): void {
    if (this.#caller === null) return;
    this.#world?.violate(
      'async',
      `the code at ${this.#caller} returned a promise; it must be synchronous, because simulate never runs what follows an await. Test asynchronous code with simulateCluster`,
    );
  }
}
