/** HiGHS in a worker: a solve blocks its thread, and the solver's memory goes when the worker ends. */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import type { Solution } from '../ports/solver.ts';

/** For loading, and because HiGHS looks at its own limit only now and then. */
const GRACE_SECONDS = 15;

/** Resolves with null where no solution was found within `seconds`, and rejects when the worker fails or hangs. */
export async function solveWithHighs(model: string, seconds: number): Promise<Solution | null> {
  const file = new URL('./highs-worker.js', import.meta.url);
  const worker = new Worker(file, { workerData: { model, seconds }, execArgv: [] });
  try {
    const signal = AbortSignal.timeout((seconds + GRACE_SECONDS) * 1000);
    const [solution] = await once(worker, 'message', { signal });
    return solution;
  } finally {
    await worker.terminate();
  }
}
