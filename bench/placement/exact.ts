/** The least cost of a placement problem, proven; for small ones. */
import { Worker } from 'node:worker_threads';
import type { Problem } from '../../src/protocols/placement/problem.ts';
import { linearModel } from './linear-model.ts';

export type Proof =
  | { readonly type: 'proven'; readonly cost: number }
  | { readonly type: 'timeOut' }
  /** The package `highs` is not installed. */
  | { readonly type: 'absent' };

export function leastCost(problem: Problem, seconds: number): Promise<Proof> {
  const workerData = { model: linearModel(problem), seconds };
  const worker = new Worker(new URL('./exact-worker.js', import.meta.url), { workerData });
  return new Promise((resolve, reject) => {
    worker.once('message', ({ isProven, cost }: { isProven: boolean; cost: number }) => {
      resolve(isProven ? { type: 'proven', cost: Math.round(cost) } : { type: 'timeOut' });
    });
    worker.once('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ERR_MODULE_NOT_FOUND') resolve({ type: 'absent' });
      else reject(error);
    });
  });
}
