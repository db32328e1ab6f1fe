/** This host's figures, from the kernel and the installed package. */
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg, release, totalmem } from 'node:os';
import type { HostFigures } from '../ports/group/host-record.ts';

/** Free memory is cached, because computing it scans all processes of the host. */
const FREE_MEMORY_CACHE_MS = 10_000;

/** Versions are read once: an upgrade replaces the files under a running agent. */
export function hostFigures(roomBytes: () => number): () => HostFigures {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const versions = { dwcp: version, node: process.versions.node, kernel: release() };
  let room = { bytes: 0, untilMs: 0 };
  const recentFreeBytes = (): number => {
    const nowMs = performance.now();
    if (nowMs >= room.untilMs) room = { bytes: roomBytes(), untilMs: nowMs + FREE_MEMORY_CACHE_MS };
    return room.bytes;
  };
  return () => ({
    processors: availableParallelism(),
    load: loadavg()[0] ?? 0,
    memoryBytes: totalmem(),
    // Capped, because on-demand huge pages are counted twice: in their pool and in free memory.
    roomBytes: Math.min(recentFreeBytes(), totalmem()),
    versions,
  });
}
