/** Describes one migration while the benchmark runs. */
import type { MigrationProgress } from '../../src/api.ts';
import { formatBytes } from '../../src/util/units.ts';
import type { VmMigration } from '../migration/qemu-run.ts';
import type { Timeline } from '../migration/timeline.ts';

export const HOSTS = ['source', 'destination'] as const;
export const TIMELINE_PARTS: readonly (readonly [keyof Timeline, string])[] = [
  ['beforeFirstPageMs', 'before the first page'],
  ['copyMs', 'copy'],
  ['pauseMs', 'pause'],
  ['afterwardsMs', 'afterwards'],
];

/** Per GB of the VM's memory, which is the same for all sides, whatever they send. */
export function secondsPerGb(
  { cpuMs }: { readonly cpuMs: number },
  migration: VmMigration,
): number {
  return cpuMs / 1000 / (migration.memoryBytes / 1e9);
}

export function describeRound(progress: MigrationProgress, afterMs: number): string {
  const [sent, left] = [progress.wireBytes, progress.remainingBytes].map(formatBytes);
  return `    dwcp's pass ${progress.round} after ${Math.round(afterMs)} ms: ${sent} sent, ${left} left`;
}

export function describeMigration(migration: VmMigration): string[] {
  const { runningMs, downtimeMs, wireBytes, agentBytes, indexedBytes, referencedBytes } = migration;
  const { work, throttle } = migration;
  const facts = [
    `${Math.round(runningMs)} ms, downtime ${Math.round(downtimeMs)} ms`,
    `${formatBytes(wireBytes)} sent`,
    work && `${Math.round(work.lostMs)} ms of work lost at ${Math.round(work.unitsPerSec)} units/s`,
    throttle && `throttled by ${Math.round(throttle.percent)} % for ${Math.round(throttle.ms)} ms`,
    indexedBytes > 0 &&
      `${formatBytes(indexedBytes)} indexed, ${formatBytes(referencedBytes)} by reference`,
    agentBytes > 0 && `agent ${formatBytes(agentBytes)}`,
  ];
  const parts = TIMELINE_PARTS.map(
    ([key, part]) => `${part} ${Math.round(migration.timeline[key])}`,
  );
  const loads = HOSTS.map((host) => {
    const load = migration.loads[host];
    const [all, busiest] = [load, load.busiestThread].map((of) =>
      secondsPerGb(of, migration).toFixed(2),
    );
    return `${host} ${all} (busiest thread ${busiest}, ${load.busiestThread.name})`;
  });
  return [
    facts.filter(Boolean).join(', '),
    `ms: ${parts.join(', ')}`,
    `processor s/GB: ${loads.join(', ')}`,
  ];
}
