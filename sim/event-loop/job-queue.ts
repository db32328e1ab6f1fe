/** Runs Node's waiting promise jobs and `nextTick` callbacks on demand, and ends an endless chain. */
import { writeSync } from 'node:fs';
import { promiseHooks } from 'node:v8';
import { DwcpError } from '../../src/util/errors.ts';
import { withoutTripwires } from '../tripwires.ts';

/** More jobs than this after one event are treated as an infinite loop. */
const JOBS_MAX = 1_000_000;

export const ENDLESS_JOBS: string = `${JOBS_MAX} promise jobs ran without any wait for a timer or a node, so time cannot advance`;

/**
 * Node calls this function between two callbacks of its event loop. It has no public name, so the
 * constructor checks that it works.
 */
const runJobs = (process as { _tickCallback?: () => void })._tickCallback;

export class JobQueue implements Disposable {
  readonly #onEndless: () => void;
  readonly #stopCounting: () => void;
  #jobs = 0;
  #restorePromises: (() => void) | null = null;

  constructor(onEndless: () => void) {
    let hasRun = false;
    void Promise.resolve().then(() => {
      hasRun = true;
    });
    runJobs?.();
    if (!hasRun) throw cannotRunJobs();
    this.#onEndless = onEndless;
    this.#stopCounting = promiseHooks.onBefore(() => this.count()) as () => void;
  }

  /** Returns when no job is left. */
  drain(): void {
    this.#jobs = 0;
    runJobs?.();
    this.#restorePromises?.();
    this.#restorePromises = null;
  }

  /** Counts a job. Returns false once jobs should be dropped to end an infinite loop. */
  count(): boolean {
    this.#jobs += 1;
    if (this.#jobs === JOBS_MAX) {
      this.#onEndless();
      this.#restorePromises = stallPromises();
    }
    // Nothing can stall a loop that awaits plain values, and exiting is better than hanging.
    if (this.#jobs === 2 * JOBS_MAX) withoutTripwires(exit);
    return this.#jobs < JOBS_MAX;
  }

  [Symbol.dispose](): void {
    this.#stopCounting();
  }
}

/**
 * Makes every new `then` and `await` of a promise wait forever, until the returned function is
 * called. `await` uses `then` only for a promise whose constructor is not `Promise`.
 */
function stallPromises(): () => void {
  const original = Object.getOwnPropertyDescriptors(Promise.prototype);
  const never = (): Promise<never> => new Promise(() => {});
  // biome-ignore lint/suspicious/noThenProperty: replacing `then` is the purpose.
  Object.assign(Promise.prototype, { constructor: Object, then: never });
  return () => void Object.defineProperties(Promise.prototype, original);
}

function exit(): never {
  writeSync(process.stderr.fd, `dwcp/sim: ${ENDLESS_JOBS}\n`);
  process.exit(1);
}

function cannotRunJobs(): DwcpError {
  const what = `the simulator cannot run promise jobs here, under Node ${process.version}`;
  return new DwcpError('ERR_DWCP_UNSUPPORTED', what, {
    hint: 'Call simulateCluster from ordinary Node code, outside any other simulation.',
  });
}
