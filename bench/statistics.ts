/** Statistics for benchmarks. They use medians, because one noisy run would dominate a mean. */
import { assert } from '../src/util/assert.ts';
import { median as medianOrNaN } from '../src/util/median.ts';
import type { Floor, PeerResult, Summary, Target } from './document.ts';

export function median(samples: readonly number[]): number {
  assert(samples.length > 0, 'a median needs a sample');
  return medianOrNaN(samples);
}

export function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0);
}

/** Nearest rank: the smallest sample that at least `share` of all samples do not exceed. */
export function quantile(samples: readonly number[], share: number): number {
  assert(samples.length > 0 && share > 0 && share <= 1, 'a quantile needs samples and a share');
  const sorted = samples.toSorted((a, b) => a - b);
  return sorted[Math.ceil(share * sorted.length) - 1] ?? Number.NaN;
}

export function summarize(samples: readonly number[]): Summary {
  for (const sample of samples) assert(Number.isFinite(sample), `not a measurement: ${sample}`);
  return {
    samples,
    median: median(samples),
    min: Math.min(...samples),
    max: Math.max(...samples),
  };
}

/**
 * Computes per-run ratios. Sample i of both sides ran back to back, so their ratio cancels changes
 * in machine load.
 */
export function pairwise(
  name: string,
  ours: readonly number[],
  theirs: readonly number[],
): PeerResult {
  assert(ours.length === theirs.length, 'pairwise ratios need as many runs of either side');
  const samples = ours.map((value, index) => value / (theirs[index] ?? Number.NaN));
  for (const ratio of samples) assert(Number.isFinite(ratio), `not a ratio: ${ratio}`);
  return {
    name,
    samples: theirs,
    median: median(theirs),
    ratio: { samples, median: median(samples) },
  };
}

export function atLeast(what: string, target: number, measured: number): Target {
  return { what, target, measured, met: measured >= target };
}

export function atMost(what: string, target: number, measured: number): Target {
  return { what, target, measured, met: measured <= target };
}

/**
 * Fails if a sample beats the physical limit, because the run must then have measured something
 * else.
 */
export function assertAboveFloor(
  caseName: string,
  samples: readonly number[],
  higherIsBetter: boolean,
  floor: Floor | null,
): void {
  if (floor === null) return;
  assert(
    Number.isFinite(floor.value) && floor.value > 0,
    `floor ${floor.name} of "${caseName}" is not a measurement: ${floor.value}`,
  );
  for (const sample of samples) {
    const beaten = higherIsBetter ? sample > floor.value : sample < floor.value;
    assert(!beaten, `"${caseName}": ${sample} beats its floor ${floor.name} (${floor.value})`);
  }
}
