/**
 * Measures the simulator's speed on five Raft replicas with heartbeats every 50 ms and election
 * timeouts of 150-300 ms, in one thread, as campaigns run it. An event is a handled message, timer
 * expiry or disk completion. The trace hash covers every event, with or without the checkers.
 */
import { once } from 'node:events';
import { Worker } from 'node:worker_threads';
import { SIMULATION_THREAD_LIMITS } from '../../sim/campaign/thread-limits.ts';
import type { Bench, BenchResult, BenchRunOptions } from '../document.ts';
import { benchDocument, formatFigure, resultOf, runInTurns } from '../harness.ts';
import { measureClusters } from './cluster.ts';
import type { SimRunFigures, SimRunOptions } from './raft-run.ts';

interface Load {
  readonly name: string;
  readonly proposalsPerSecond: number;
  readonly simulatedSeconds: number;
}

const LOADS: readonly Load[] = [
  { name: 'idle', proposalsPerSecond: 0, simulatedSeconds: 1_200 },
  { name: '100 proposals/s', proposalsPerSecond: 100, simulatedSeconds: 200 },
  { name: '1000 proposals/s', proposalsPerSecond: 1_000, simulatedSeconds: 20 },
];
const REPETITIONS = 5;
const QUICK_SHARE = 1 / 100;

export const simBench: Bench = {
  name: 'sim',
  describe:
    'the simulator: whole hosts beside release 0.4.0, and Raft alone with checkers and without',
  takesSettings: true,
  run: async (options) => {
    const results = [...(await measureClusters(options))];
    const thread = new Worker(new URL('./raft-run.js', import.meta.url), {
      resourceLimits: SIMULATION_THREAD_LIMITS,
    });
    try {
      for (const load of LOADS) results.push(...(await measure(thread, load, options)));
      return benchDocument('sim', results);
    } finally {
      await thread.terminate();
    }
  },
};

/** Alternates runs with and without checkers, after one warm-up run of each. */
async function measure(
  thread: Worker,
  load: Load,
  { quick, onProgress }: BenchRunOptions,
): Promise<readonly BenchResult[]> {
  const simulatedSeconds = load.simulatedSeconds * (quick ? QUICK_SHARE : 1);
  const { proposalsPerSecond } = load;
  const contenders = [true, false].map((checkers) => ({
    name: `checkers ${checkers ? 'on' : 'off'}`,
    run: async (): Promise<SimRunFigures> => {
      thread.postMessage({
        proposalsPerSecond,
        simulatedSeconds,
        checkers,
      } satisfies SimRunOptions);
      return (await once(thread, 'message'))[0];
    },
  }));
  const turns = { repetitions: quick ? 1 : REPETITIONS, warmups: 1, onProgress };
  const describe = (run: SimRunFigures): string =>
    `${formatFigure(run.eventsPerSecond)} events/s, ${formatFigure(run.simulatedOverReal)} x`;
  return (await runInTurns(load.name, contenders, turns, describe)).flatMap((runs) => {
    const name = `raft 5 replicas, ${load.name}, ${runs.name}`;
    return [
      resultOf(
        `${name}, simulated over real time`,
        'x',
        true,
        [runs],
        (run) => run.simulatedOverReal,
      ),
      resultOf(`${name}, events`, 'events/s', true, [runs], (run) => run.eventsPerSecond),
    ];
  });
}
