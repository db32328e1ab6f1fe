/**
 * Reads this host's CPU count, load, memory and software versions, for its report to the cluster.
 */
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg, release, totalmem } from 'node:os';
import type { HostFigures } from '../ports/group/host-record.ts';

/** Free memory is cached, because computing it scans all processes of the host. */
const FREE_MEMORY_CACHE_MS = 10_000;

/**
 * Returns a function that reads the host's current figures. Versions are read only once, because an
 * upgrade replaces the package's files while the old agent still runs.
 */
export function createHostFiguresReader(freeMemoryBytes: () => number): () => HostFigures {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const versions = { dwcp: version, node: process.versions.node, kernel: release() };
  let cachedFreeMemory = { bytes: 0, untilMs: 0 };
  const recentFreeBytes = (): number => {
    const nowMs = performance.now();
    if (nowMs >= cachedFreeMemory.untilMs)
      cachedFreeMemory = { bytes: freeMemoryBytes(), untilMs: nowMs + FREE_MEMORY_CACHE_MS };
    return cachedFreeMemory.bytes;
  };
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
