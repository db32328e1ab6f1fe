/**
 * Finds simulated code that waits for a promise from before the run, such as the result of reading
 * a file. No real I/O finishes during a run, so that code would silently stay untested.
 */
import { promiseHooks } from 'node:v8';
import type { Finding } from '../world/violation.ts';

export class OutsidePromises {
  /** The promises that the run has created, or has seen settled. */
  readonly #known = new WeakSet<Promise<unknown>>();
  /** By the promise of each `then` or `await` that has not continued yet. */
  readonly #waits = new Map<
    Promise<unknown>,
    { readonly on: Promise<unknown>; readonly by: string }
  >();
  readonly stop: () => void;

  /** `describeWaiter` names the running code, or returns null if that is not simulated. */
  constructor(describeWaiter: () => string | null) {
    this.stop = promiseHooks.createHook({
      init: (promise, on: Promise<unknown> | undefined) => {
        this.#known.add(promise);
        if (on === undefined || this.#known.has(on)) return;
        const by = describeWaiter();
        if (by !== null) this.#waits.set(promise, { on, by });
      },
      before: (promise) => {
        const wait = this.#waits.get(promise);
        if (wait === undefined) return;
        this.#known.add(wait.on);
        this.#waits.delete(promise);
      },
    }) as () => void;
  }

  audit(): Finding | null {
    const [wait] = this.#waits.values();
    if (wait === undefined) return null;
    const what = `${wait.by} still waits for a promise from outside the simulation`;
    return { message: `${what}: await it before the run, or create it in the agent` };
  }
}
