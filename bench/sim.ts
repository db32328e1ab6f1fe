/**
 * Measures the simulator's speed on five Raft replicas with heartbeats every 50 ms and election
 * timeouts of 150-300 ms, in one thread, as campaigns run it. An event is a handled message, timer
 * expiry or disk completion. The trace hash covers every event, with or without the checkers.
 */
import { Worker } from 'node:worker_threads';
import { SIMULATION_THREAD_LIMITS } from '../sim/campaign/thread-limits.ts';
import type { Bench, BenchResult, BenchRunOptions } from './document.ts';
import { benchDocument, formatFigure, sideResult } from './harness.ts';
import type { SimRunFigures, SimRunOptions } from './sim-run.ts';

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
    'the simulator: events per second and simulated over real time, with checkers and without',
  run: async (options) => {
    const thread = new Worker(new URL('./sim-run.js', import.meta.url), {
      resourceLimits: SIMULATION_THREAD_LIMITS,
    });
    try {
      const results: BenchResult[] = [];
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
  const figures = { on: [] as SimRunFigures[], off: [] as SimRunFigures[] };
  for (let run = -1; run < (quick ? 1 : REPETITIONS); run += 1) {
    for (const checkers of ['on', 'off'] as const) {
      const one = await runOn(thread, {
        proposalsPerSecond,
        simulatedSeconds,
        checkers: checkers === 'on',
      });
      onProgress(
        `${load.name}, checkers ${checkers}, ${run < 0 ? 'warm-up' : `run ${run + 1}`}: ` +
          `${formatFigure(one.eventsPerSecond)} events/s, ${formatFigure(one.simulatedOverReal)} x`,
      );
      if (run >= 0) figures[checkers].push(one);
    }
  }
  return (['on', 'off'] as const).flatMap((checkers) =>
    resultsOf(`raft 5 replicas, ${load.name}, checkers ${checkers}`, figures[checkers]),
  );
}

function resultsOf(name: string, figures: readonly SimRunFigures[]): BenchResult[] {
  const overReal = figures.map(({ simulatedOverReal }) => simulatedOverReal);
  const rates = figures.map(({ eventsPerSecond }) => eventsPerSecond);
  return [
    sideResult(`${name}, simulated over real time`, 'x', true, overReal),
    sideResult(`${name}, events`, 'events/s', true, rates),
  ];
}

function runOn(thread: Worker, options: SimRunOptions): Promise<SimRunFigures> {
  return new Promise((resolve, reject) => {
    thread.once('error', reject);
    thread.once('message', (figures: SimRunFigures) => {
      thread.off('error', reject);
      resolve(figures);
    });
    thread.postMessage(options);
  });
}
