/** This host's figures, from the kernel and the installed package. */
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg, release, totalmem } from 'node:os';
import type { HostFigures } from '../ports/group/host-record.ts';

/** Versions are read once: an upgrade replaces the files under a running agent. */
export function hostFigures(roomBytes: () => number): () => HostFigures {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const versions = { dwcp: version, node: process.versions.node, kernel: release() };
  return () => ({
    processors: availableParallelism(),
    load: loadavg()[0] ?? 0,
    memoryBytes: totalmem(),
    roomBytes: roomBytes(),
    versions,
  });
}
