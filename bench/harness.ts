/**
 * Alternates runs of dwcp and of its competitors (A B A B), so that changes in machine load affect
 * all alike.
 */
import { existsSync, readFileSync } from 'node:fs';
import { cpus, release } from 'node:os';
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

export interface Contender {
  readonly name: string;
  /** One whole run; resolves with its figure in the unit of the case. */
  readonly run: () => Promise<number>;
}

export interface CaseOptions {
  readonly case: string;
  readonly unit: string;
  readonly higherIsBetter: boolean;
  readonly ours: Contender;
  readonly peers: readonly Contender[];
  readonly floor: Floor | null;
  readonly repetitions: number;
  readonly warmups: number;
  readonly targets?: (ours: Summary, peers: readonly PeerResult[]) => readonly Target[];
  readonly onProgress: BenchRunOptions['onProgress'];
}

export async function measureCase(options: CaseOptions): Promise<BenchResult> {
  assert(options.repetitions >= 1 && options.warmups >= 0, 'a case runs at least once');
  const contenders = [options.ours, ...options.peers];
  const samples = contenders.map((): number[] => []);
  for (let run = -options.warmups; run < options.repetitions; run += 1) {
    for (const [index, contender] of contenders.entries()) {
      const value = await contender.run();
      options.onProgress(
        `${options.case}: ${contender.name} ${run < 0 ? 'warm-up' : `run ${run + 1}`}: ` +
          `${formatFigure(value)} ${options.unit}`,
      );
      if (run >= 0) samples[index]?.push(value);
    }
  }
  const [mine = [], ...theirs] = samples;
  assertAboveFloor(options.case, mine, options.higherIsBetter, options.floor);
  const ours = summarize(mine);
  const peers = options.peers.map((peer, index) => pairwise(peer.name, mine, theirs[index] ?? []));
  const { unit, higherIsBetter, floor } = options;
  const targets = options.targets?.(ours, peers) ?? [];
  return { case: options.case, unit, higherIsBetter, ours, peers, targets, floor };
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

/** A line for each target, which says whether it was met. */
export function verdicts(results: readonly BenchResult[]): string[] {
  return results.flatMap((result) =>
    result.targets.map(
      ({ what, target, measured, met }) =>
        `${met ? 'met   ' : 'MISSED'} ${result.case}: ${what}: ${formatFigure(measured)}, target ${formatFigure(target)}`,
    ),
  );
}
