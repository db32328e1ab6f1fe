/** Proves the least cost of a placement problem with HiGHS, in a thread of its own: a solve blocks for as long as it takes. */
import { parentPort, workerData } from 'node:worker_threads';

/** What is used of the package `highs`, which only a checkout has: agents prove nothing. */
interface Highs {
  solve(
    model: string,
    options: Readonly<Record<string, unknown>>,
  ): { readonly Status: string; readonly ObjectiveValue: number };
}

const { model, seconds } = workerData as { readonly model: string; readonly seconds: number };
const name = 'highs';
const { default: load } = (await import(name)) as { readonly default: () => Promise<Highs> };
const highs = await load();
const options = { mip_rel_gap: 0, mip_abs_gap: 0.5, time_limit: seconds, output_flag: false };
const { Status, ObjectiveValue } = highs.solve(model, options);
parentPort?.postMessage({ isProven: Status === 'Optimal', cost: ObjectiveValue });
