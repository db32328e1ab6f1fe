/** Estimates when each migration of a plan will start and end, by simulating the scheduler. */
import type { MoveEstimate, PlanGoal } from '../../../ports/placement.ts';
import {
  type Cluster,
  heldMigrationReservedBytes,
  type MigrationRoute,
  migrationsInProgress,
} from '../cluster.ts';
import { type BandwidthDemand, DemandEstimator } from './demands.ts';
import { MigrationScheduler } from './migration-scheduler.ts';

/**
 * One migration's place in the simulated schedule. Times are infinite if its duration is unknown,
 * or if it waits for such a migration.
 */
interface ScheduledMigration {
  readonly demand: BandwidthDemand;
  startMs: number;
  endMs: number;
  /** The fraction of the migration that remains. */
  remainingFraction: number;
}

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Estimates the start and end of each migration in `routes`. Other migrations already in progress
 * compete for bandwidth, and are assumed to have just started.
 */
export function estimateTimetable(
  routes: readonly MigrationRoute[],
  cluster: Cluster,
  goal: PlanGoal,
): readonly MoveEstimate[] {
  const { withinMs } = goal;
  const demandEstimator = new DemandEstimator(cluster, goal);
  const runningMigrations = migrationsInProgress(cluster).filter(
    (route) => heldMigrationReservedBytes(cluster, route) === 0,
  );
  const all = [
    ...runningMigrations.map((route) => demandEstimator.demandOfOther(route)),
    ...routes.map((route) => demandEstimator.demandOf(route)),
  ];
  const pessimisticSchedule = simulateSchedule(all.map(withPessimisticLinkRate), demandEstimator);
  const estimates = simulateSchedule(all, demandEstimator).map(
    ({ demand, startMs, endMs }, at): MoveEstimate => {
      const latestEndMs = Math.max(endMs, pessimisticSchedule[at]?.endMs ?? NEVER);
      const hasUplinkLimit = Number.isFinite(demand.uplinkBytesPerSec);
      return {
        basis: demand.link?.basis ?? (hasUplinkLimit ? 'limit' : 'none'),
        startMs: finiteMsOrNull(startMs),
        endMs: finiteMsOrNull(endMs),
        latestEndMs: finiteMsOrNull(latestEndMs),
        lateMs: withinMs === undefined ? 0 : finiteMsOrNull(Math.max(0, latestEndMs - withinMs)),
      };
    },
  );
  return estimates.slice(runningMigrations.length);
}

function simulateSchedule(
  all: readonly BandwidthDemand[],
  demandEstimator: DemandEstimator,
): readonly ScheduledMigration[] {
  const scheduledMigrations = all.map(
    (demand): ScheduledMigration => ({
      demand,
      startMs: NEVER,
      endMs: NEVER,
      remainingFraction: 1,
    }),
  );
  const scheduler = new MigrationScheduler(demandEstimator);
  for (let nowMs = 0; ; ) {
    for (const slot of scheduledMigrations) {
      if (slot.startMs !== NEVER || !scheduler.canAdmit(slot.demand)) continue;
      slot.startMs = nowMs;
      scheduler.add(slot.demand);
    }
    const running = scheduledMigrations
      .filter(({ startMs, endMs }) => startMs !== NEVER && endMs === NEVER)
      .map((slot) => ({
        slot,
        wholeMs: totalDurationMs(slot.demand, scheduler.rate(slot.demand)),
      }));
    const stepMs = Math.min(
      ...running.map(({ slot, wholeMs: totalMs }) => slot.remainingFraction * totalMs),
    );
    if (!Number.isFinite(stepMs)) return scheduledMigrations;
    nowMs += stepMs;
    for (const { slot, wholeMs: totalMs } of running) {
      if (slot.remainingFraction * totalMs > stepMs) slot.remainingFraction -= stepMs / totalMs;
      else {
        slot.endMs = nowMs;
        scheduler.remove(slot.demand);
      }
    }
  }
}

function totalDurationMs(demand: BandwidthDemand, bytesPerSec: number): number {
  return Number.isFinite(bytesPerSec) ? (demand.durationMs(bytesPerSec) ?? NEVER) : NEVER;
}

function withPessimisticLinkRate(demand: BandwidthDemand): BandwidthDemand {
  const { link } = demand;
  return { ...demand, link: link && { ...link, bytesPerSec: link.lowBytesPerSec } };
}

function finiteMsOrNull(ms: number): number | null {
  return Number.isFinite(ms) ? Math.ceil(ms) : null;
}
