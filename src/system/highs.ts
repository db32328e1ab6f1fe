/**
 * Runs the HiGHS solver in a worker thread, because a solve blocks its thread, and ending the
 * worker frees the solver's memory.
 */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import type { Solution } from '../ports/solver.ts';

/**
 * How long past its time limit the solver may run before it counts as hung. Loading HiGHS takes
 * time, and it checks its own limit only occasionally.
 */
const SOLVER_GRACE_SECONDS = 15;

/** Resolves with null where no solution was found within `seconds`, and rejects when the worker fails or hangs. */
export async function solveWithHighs(model: string, seconds: number): Promise<Solution | null> {
  const file = new URL('./highs-worker.js', import.meta.url);
  const worker = new Worker(file, { workerData: { model, seconds }, execArgv: [] });
  try {
    const signal = AbortSignal.timeout((seconds + SOLVER_GRACE_SECONDS) * 1000);
    const [solution] = await once(worker, 'message', { signal });
    return solution;
  } finally {
    await worker.terminate();
  }
}
