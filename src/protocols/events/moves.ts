/** `dwcp moves`: what the sources report of their migrations, and the older ones of the history. */

import type { ClusterEvent, EventResult } from '../../ports/events.ts';
import type { GroupMove } from '../../ports/placement.ts';
import type { MigrationFacts } from '../placement/cluster.ts';

const STATE_BY_RESULT: Readonly<Record<EventResult, GroupMove['state']>> = {
  done: 'moved',
  failed: 'failed',
  cancelled: 'stopped',
};

/**
 * Oldest first. `reported` is what the sources know: their queued and running migrations, and the
 * finished ones, which are all there is before data format 6.
 */
export function clusterMoves(
  events: readonly ClusterEvent[],
  reported: readonly MigrationFacts[],
  nowMs: number,
): readonly GroupMove[] {
  const reportedMoves = reported.map(({ profile: _, ...move }) => move);
  // A migration that has committed is still verified, and may yet fail. Its source knows best.
  const reportedIds = new Set(reported.map(({ migrationId }) => migrationId));
  const lastMoveById = new Map(
    events
      .filter(({ kind, migrationId }) => kind === 'migration' && !reportedIds.has(migrationId))
      .map((event) => [event.migrationId, moveOf(event, nowMs)]),
  );
  return [...lastMoveById.values(), ...reportedMoves].sort((a, b) => b.ageMs - a.ageMs);
}

function moveOf(event: ClusterEvent, nowMs: number): GroupMove {
  return {
    migrationId: event.migrationId,
    vm: event.vm ?? '',
    from: event.from ?? '',
    to: event.host ?? '',
    memoryBytes: event.memoryBytes,
    state: STATE_BY_RESULT[event.result],
    ageMs: Math.max(0, Math.round(nowMs - (event.beganAtMs || event.atMs))),
    operator: event.by,
    planId: event.planId,
  };
}
