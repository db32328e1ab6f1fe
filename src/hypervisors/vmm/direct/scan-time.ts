/** Estimates the dirty page scan before any migration has measured it. */
import { availableParallelism } from 'node:os';
import { filledBytes } from '../memory.ts';

/** For one thread and 4 KiB pages; see bench/results/size.md. */
const MS_PER_USED_GIB = 3;
/** As in native/memory/tracking/outside/tracked_file.cc. */
const THREADS_MAX = 16;

export function lastScanMs(pid: number): number {
  const threads = Math.min(THREADS_MAX, availableParallelism());
  return Math.floor((MS_PER_USED_GIB * filledBytes(pid)) / 2 ** 30 / threads);
}
