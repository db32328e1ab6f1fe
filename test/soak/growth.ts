/** The resources that an agent uses, and the test for sustained growth. */
import { lstatSync, readdirSync, type Stats } from 'node:fs';
import { join } from 'node:path';
import { anonymousBytes } from '../../bench/migration/private-memory.ts';

const MIB = 2 ** 20;

export interface Resource {
  readonly name: string;
  readonly unit: string;
  /** Growth up to this much is a heap, pool or log that has not reached its bound yet. */
  readonly allowance: number;
  readonly read: (pid: number, dataDir: string) => number;
}

export const RESOURCES: readonly Resource[] = [
  { name: 'memory', unit: 'bytes', allowance: 48 * MIB, read: anonymousBytes },
  {
    name: 'descriptors',
    unit: 'descriptors',
    allowance: 16,
    read: (pid) => readdirSync(`/proc/${pid}/fd`).length,
  },
  {
    name: 'threads',
    unit: 'threads',
    allowance: 4,
    read: (pid) => readdirSync(`/proc/${pid}/task`).length,
  },
  // The log frees disk space in segments of 16 MiB.
  { name: 'disk', unit: 'bytes', allowance: 40 * MIB, read: (_pid, dataDir) => usedBytes(dataDir) },
];

/**
 * How much the minimum rose from the second quarter of a run to the last, or 0 unless it rose in
 * both steps. The first quarter is warm-up. Minimums ignore uncollected garbage and peaks, and a
 * single step is not a leak.
 */
export function growthOf(samples: readonly number[]): number {
  const least = (quarter: number): number =>
    Math.min(
      ...samples.slice((quarter * samples.length) / 4, ((quarter + 1) * samples.length) / 4),
    );
  return least(1) < least(2) && least(2) < least(3) ? least(3) - least(1) : 0;
}

export function usedBytes(path: string): number {
  return sumBelow(path, ({ blocks }) => blocks * 512);
}

/** Counts directories, sockets and links too. */
export function countFiles(path: string): number {
  return sumBelow(path, () => 1);
}

function sumBelow(path: string, measure: (stat: Stats) => number): number {
  try {
    const stat = lstatSync(path);
    const names = stat.isDirectory() ? readdirSync(path) : [];
    return names.reduce((sum, name) => sum + sumBelow(join(path, name), measure), measure(stat));
  } catch (error) {
    // The running agent may remove a file during the walk.
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return 0;
    throw error;
  }
}
