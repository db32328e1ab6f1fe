/** Estimates the dirty page scan before any migration has measured it. */
import { availableParallelism } from 'node:os';
import { allocatedSharedRamBytes } from '../memory.ts';

/** Measured with one thread, on 4 GiB of used RAM in 4 KiB pages. */
const SCAN_MS_PER_USED_GIB = 3;

export function estimateFinalScanMs(pid: number): number {
  const threads = availableParallelism();
  return Math.floor((SCAN_MS_PER_USED_GIB * allocatedSharedRamBytes(pid)) / 2 ** 30 / threads);
}
