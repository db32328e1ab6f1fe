/** Estimates when each migration of a plan will start and end, by simulating the scheduler. */
import type { MoveEstimate, PlanGoal } from '../../../ports/placement.ts';
import { type Cluster, heldBytes, openMoves, type Way } from '../cluster.ts';
import { type Demand, Demands } from './demands.ts';
import { Traffic } from './traffic.ts';

/**
 * One migration's place in the simulated schedule. Times are infinite if its duration is unknown,
 * or if it waits for such a migration.
 */
interface Slot {
  readonly demand: Demand;
  startMs: number;
  endMs: number;
  /** The fraction of the migration that remains. */
  left: number;
}

const NEVER = Number.POSITIVE_INFINITY;

/**
 * Estimates the start and end of each migration in `ways`. Other migrations already in progress
 * compete for bandwidth, and are assumed to have just started.
 */
export function timetable(
  ways: readonly Way[],
  cluster: Cluster,
  { withinMs, assumedBytesPerSec }: PlanGoal,
): readonly MoveEstimate[] {
  const demands = new Demands(cluster, assumedBytesPerSec);
  const earlier = openMoves(cluster).filter((way) => heldBytes(cluster, way) === 0);
  const all = [...earlier, ...ways].map((way) => demands.of(way));
  const cautious = play(all.map(onSlowLink), demands);
  const estimates = play(all, demands).map(({ demand, startMs, endMs }, at): MoveEstimate => {
    const latestEndMs = Math.max(endMs, cautious[at]?.endMs ?? NEVER);
    const hasUplink = Number.isFinite(demand.uplinkBytesPerSec);
    return {
      basis: demand.link?.basis ?? (hasUplink ? 'limit' : 'none'),
      startMs: known(startMs),
      endMs: known(endMs),
      latestEndMs: known(latestEndMs),
      lateMs: withinMs === undefined ? 0 : known(Math.max(0, latestEndMs - withinMs)),
    };
  });
  return estimates.slice(earlier.length);
}

function play(all: readonly Demand[], demands: Demands): readonly Slot[] {
  const slots = all.map((demand): Slot => ({ demand, startMs: NEVER, endMs: NEVER, left: 1 }));
  const traffic = new Traffic(demands);
  for (let nowMs = 0; ; ) {
    for (const slot of slots) {
      if (slot.startMs !== NEVER || !traffic.admits(slot.demand)) continue;
      slot.startMs = nowMs;
      traffic.add(slot.demand);
    }
    const running = slots
      .filter(({ startMs, endMs }) => startMs !== NEVER && endMs === NEVER)
      .map((slot) => ({ slot, wholeMs: wholeMs(slot.demand, traffic.rate(slot.demand)) }));
    const stepMs = Math.min(...running.map(({ slot, wholeMs }) => slot.left * wholeMs));
    if (!Number.isFinite(stepMs)) return slots;
    nowMs += stepMs;
    for (const { slot, wholeMs } of running) {
      if (slot.left * wholeMs > stepMs) slot.left -= stepMs / wholeMs;
      else {
        slot.endMs = nowMs;
        traffic.remove(slot.demand);
      }
    }
  }
}

function wholeMs(demand: Demand, bytesPerSec: number): number {
  return Number.isFinite(bytesPerSec) ? (demand.durationMs(bytesPerSec) ?? NEVER) : NEVER;
}

function onSlowLink(demand: Demand): Demand {
  const { link } = demand;
  return { ...demand, link: link && { ...link, bytesPerSec: link.lowBytesPerSec } };
}

function known(ms: number): number | null {
  return Number.isFinite(ms) ? Math.ceil(ms) : null;
}
