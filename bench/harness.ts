/**
 * Alternates runs of dwcp and of its competitors (A B A B), so that changes in machine load affect
 * all alike.
 */
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { cpus, release, tmpdir } from 'node:os';
import { join } from 'node:path';
import { withCleanUp } from '../src/lab/interruption.ts';
import { currentGitCommit } from '../src/system/commit.ts';
import { assert } from '../src/util/assert.ts';
import type {
  BenchDocument,
  BenchResult,
  BenchRunOptions,
  Floor,
  MachineFacts,
  PeerResult,
  Summary,
  Target,
} from './document.ts';
import { assertAboveFloor, pairwise, summarize } from './statistics.ts';

export interface Contender<Run = number> {
  readonly name: string;
  /** One whole run; resolves with its figures. */
  readonly run: () => Promise<Run>;
}

/** A contender's runs, without its warm-ups. */
export interface Runs<Run> {
  readonly name: string;
  readonly runs: readonly Run[];
}

export interface Turns {
  readonly repetitions: number;
  readonly warmups: number;
  readonly onProgress: BenchRunOptions['onProgress'];
}

export interface CaseOptions extends Turns {
  readonly case: string;
  readonly unit: string;
  readonly higherIsBetter: boolean;
  readonly ours: Contender;
  readonly peers: readonly Contender[];
  readonly floor: Floor | null;
  readonly targets?: (ours: Summary, peers: readonly PeerResult[]) => readonly Target[];
}

export async function runInTurns<Run>(
  what: string,
  contenders: readonly Contender<Run>[],
  { repetitions, warmups, onProgress }: Turns,
  describe: (run: Run) => string,
): Promise<readonly Runs<Run>[]> {
  assert(repetitions >= 1 && warmups >= 0, 'a case runs at least once');
  const all = contenders.map((contender) => ({ ...contender, runs: [] as Run[] }));
  for (let turn = -warmups; turn < repetitions; turn += 1) {
    for (const { name, run, runs } of all) {
      const figures = await run();
      const which = turn < 0 ? 'warm-up' : `run ${turn + 1}`;
      onProgress(`${what}: ${name} ${which}: ${describe(figures)}`);
      if (turn >= 0) runs.push(figures);
    }
  }
  return all;
}

/** One figure of runs that took turns. The first contender is dwcp, and the others are its peers. */
export function resultOf<Run>(
  caseName: string,
  unit: string,
  higherIsBetter: boolean,
  [ours, ...peers]: readonly Runs<Run>[],
  take: (run: Run) => number,
  floor: Floor | null = null,
): BenchResult {
  const samples = ours?.runs.map(take) ?? [];
  assertAboveFloor(caseName, samples, higherIsBetter, floor);
  const compared = peers.map(({ name, runs }) => pairwise(name, samples, runs.map(take)));
  return { ...sideResult(caseName, unit, higherIsBetter, samples, compared), floor };
}

/** For runs that have one figure each. */
export async function measureCase(options: CaseOptions): Promise<BenchResult> {
  const { case: name, unit, higherIsBetter, ours, peers, floor, targets } = options;
  const describe = (value: number): string => `${formatFigure(value)} ${unit}`;
  const runs = await runInTurns(name, [ours, ...peers], options, describe);
  const result = resultOf(name, unit, higherIsBetter, runs, (value) => value, floor);
  return { ...result, targets: targets?.(result.ours, result.peers) ?? [] };
}

/** Runs `work` in a temporary directory. Afterwards `stop` is called, and the directory is removed. */
export function withDirectory<T>(
  stop: () => Promise<unknown>,
  work: (directory: string) => Promise<T>,
): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'dwcp-bench-'));
  const cleanUp = async (): Promise<void> => {
    await stop();
    rmSync(directory, { recursive: true, force: true, maxRetries: 10 });
  };
  return withCleanUp(cleanUp, () => work(directory));
}

/**
 * A secondary result that was measured during another case's runs, such as CPU time during a
 * throughput run.
 */
export function sideResult(
  caseName: string,
  unit: string,
  higherIsBetter: boolean,
  ours: readonly number[],
  peers: readonly PeerResult[] = [],
): BenchResult {
  const summary = summarize(ours);
  return { case: caseName, unit, higherIsBetter, ours: summary, peers, targets: [], floor: null };
}

export function benchDocument(name: string, results: readonly BenchResult[]): BenchDocument {
  return { name, commit: currentGitCommit(), machine: machineFacts(), results };
}

export function machineFacts(): MachineFacts {
  const all = cpus();
  const cpu = all[0]?.model.trim() ?? 'unknown';
  return { cpu, cores: all.length, kernel: release(), caches: cacheSizes(), node: process.version };
}

/**
 * Machines with the same CPU name can have different caches, which affects the transport's rate.
 */
function cacheSizes(): string {
  const sizes = [2, 3].flatMap((level) => {
    const path = `/sys/devices/system/cpu/cpu0/cache/index${level}/size`;
    return existsSync(path) ? [`L${level} ${readFileSync(path, 'utf8').trim()}`] : [];
  });
  return sizes.join(', ') || 'unknown';
}

export function formatFigure(value: number): string {
  return Math.abs(value) >= 1000
    ? Math.round(value).toLocaleString('en-US')
    : value.toPrecision(4).replace(/\.?0+$/, '');
}

/** A line for each target, which says whether it was met, and gives dwcp's median and spread. */
export function verdicts(results: readonly BenchResult[]): string[] {
  return results.flatMap(({ case: name, targets, ours, unit }) => {
    const [median, min, max] = [ours.median, ours.min, ours.max].map(formatFigure);
    return targets.map(
      ({ what, target, measured, met }) =>
        `${met ? 'met   ' : 'MISSED'} ${name}: ${what}: ${formatFigure(measured)}, target ${formatFigure(target)} (dwcp: ${median} ${unit}, ${min} to ${max})`,
    );
  });
}
