/**
 * Reads this host's CPU count, load, memory and software versions, for its report to the cluster.
 */
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg, release, totalmem } from 'node:os';
import type { Clock } from '../ports/clock.ts';
import type { HostFigures } from '../ports/group/host-record.ts';
import { type InterruptibleWork, runInSlices, runToCompletion } from '../util/slices.ts';
import { runSteps } from '../util/steps.ts';
import { systemClock } from './clock.ts';

/** Free memory is cached, because computing it scans all processes of the host. */
const FREE_MEMORY_CACHE_US = 10_000_000;

/**
 * Returns a function that reads the host's current figures. Versions are read only once, because an
 * upgrade replaces the package's files while the old agent still runs.
 */
export function createHostFiguresReader(
  freeMemoryBytes: () => InterruptibleWork<number>,
  clock: Clock = systemClock(),
): () => HostFigures {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const versions = { dwcp: version, node: process.versions.node, kernel: release() };
  const recentFreeBytes = cacheWithBackgroundRefresh(freeMemoryBytes, clock);
  return () => ({
    processors: availableParallelism(),
    load: loadavg()[0] ?? 0,
    memoryBytes: totalmem(),
    // Capped at the host's total memory, because huge pages that are allocated on demand are
    // counted twice: in their pool and in free memory. Overcommit can exceed it too, and peers
    // take that for a lie.
    roomBytes: Math.min(recentFreeBytes(), totalmem()),
    versions,
  });
}

/** Only the first call waits for the measurement. Later ones get the last that has ended. */
function cacheWithBackgroundRefresh(
  measure: () => InterruptibleWork<number>,
  clock: Clock,
): () => number {
  let bytes: number | null = null;
  let dueAtUs = Number.POSITIVE_INFINITY;
  const keep = (measuredBytes: number): number => {
    bytes = measuredBytes;
    dueAtUs = clock.nowUs() + FREE_MEMORY_CACHE_US;
    return bytes;
  };
  return () => {
    const lastMeasuredBytes = bytes ?? keep(runToCompletion(measure()));
    if (clock.nowUs() < dueAtUs) return lastMeasuredBytes;
    dueAtUs = Number.POSITIVE_INFINITY;
    runSteps(clock, runInSlices(clock, measure()), (measured) => {
      keep(measured.ok ? measured.value : lastMeasuredBytes);
    });
    return lastMeasuredBytes;
  };
}
