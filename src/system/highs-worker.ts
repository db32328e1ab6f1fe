/** The worker thread that solves one model. */
import { createRequire } from 'node:module';
import { parentPort, workerData } from 'node:worker_threads';
import type { Highs } from 'highs';
import type { Solution } from '../ports/solver.ts';

const { model, seconds } = workerData as { readonly model: string; readonly seconds: number };
// Loaded with `require` because the package's type declarations are wrong for an `import`.
const load = createRequire(import.meta.url)('highs') as () => Promise<Highs>;
const options = { mip_rel_gap: 0, mip_abs_gap: 0.49, time_limit: seconds, output_flag: false };
const { Status, ObjectiveValue: cost, Columns } = (await load()).solve(model, options);
const variablesSetToOne = Object.entries(Columns).flatMap(([name, { Primal }]) =>
  Math.round(Primal) === 1 ? name : [],
);
const solution: Solution = {
  isProven: Status === 'Optimal',
  cost,
  ones: new Set(variablesSetToOne),
};
parentPort?.postMessage(Number.isFinite(cost) && variablesSetToOne.length > 0 ? solution : null);
