/** This host's figures, from the kernel and the installed package. */
import { readFileSync } from 'node:fs';
import { availableParallelism, loadavg, release, totalmem } from 'node:os';
import type { HostFigures } from '../ports/group/host-record.ts';

/** Room is counted over all processes of the host, which is too dear for every round. */
const ROOM_LASTS_MS = 10_000;

/** Versions are read once: an upgrade replaces the files under a running agent. */
export function hostFigures(roomBytes: () => number): () => HostFigures {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  const { version } = JSON.parse(manifest) as { version: string };
  const versions = { dwcp: version, node: process.versions.node, kernel: release() };
  let room = { bytes: 0, untilMs: 0 };
  const recentRoomBytes = (): number => {
    const nowMs = performance.now();
    if (nowMs >= room.untilMs) room = { bytes: roomBytes(), untilMs: nowMs + ROOM_LASTS_MS };
    return room.bytes;
  };
  return () => ({
    processors: availableParallelism(),
    load: loadavg()[0] ?? 0,
    memoryBytes: totalmem(),
    // Huge pages on demand are counted in the pool and in free memory alike.
    roomBytes: Math.min(recentRoomBytes(), totalmem()),
    versions,
  });
}
