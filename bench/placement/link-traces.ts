/**
 * Reads recorded link rates from a directory. Each session is a file SET-NUMBER.txt with two
 * columns: seconds and Mbit/s.
 */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { RATE_SAMPLE_DURATION_SECONDS } from '../../src/protocols/forecast/link-forecast.ts';

/** Traces by set. A trace is a list of five-second means, in bytes per second. */
export type TraceSets = ReadonlyMap<string, readonly (readonly number[])[]>;

export function readTraces(directory: string): TraceSets {
  const sets = new Map<string, (readonly number[])[]>();
  for (const file of readdirSync(directory).sort()) {
    const set = /^(.+)-\d+\.txt$/.exec(file)?.[1];
    if (set === undefined) continue;
    const trace = resampled(readFileSync(join(directory, file), 'utf8'));
    sets.set(set, [...(sets.get(set) ?? []), trace]);
  }
  return sets;
}

/** The mean rate of the lines in each sample, in bytes per second. A sample without lines is left out. */
export function resampled(text: string): readonly number[] {
  const lines = text
    .trim()
    .split('\n')
    .map((line) => line.trim().split(/\s+/).map(Number));
  const sums: { mean: number; count: number }[] = [];
  for (const [seconds = 0, megabits = 0] of lines) {
    const at = Math.floor((seconds - (lines[0]?.[0] ?? 0)) / RATE_SAMPLE_DURATION_SECONDS);
    const sum = sums[at] ?? { mean: 0, count: 0 };
    sums[at] = { mean: sum.mean + megabits * 125_000, count: sum.count + 1 };
  }
  return sums.filter((sum) => sum !== undefined).map(({ mean, count }) => mean / count);
}
