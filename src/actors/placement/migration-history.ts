/**
 * The outgoing migrations since this agent started, with what was measured, for the planner.
 */

import type { MigrationPhase, MigrationStatus } from '../../api.ts';
import type { GroupMove } from '../../ports/placement.ts';
import { MigrationMeter } from '../../protocols/forecast/migration-meter.ts';
import type { MigrationFacts } from '../../protocols/placement/cluster.ts';
import type { Causes } from '../view/causes.ts';

interface HistoryEntry {
  readonly status: MigrationStatus;
  readonly meter: MigrationMeter;
  readonly requestedAtUs: number;
  readonly updatedAtUs: number;
}

const ENDED_MIGRATIONS_KEPT = 256;
/**
 * How long after a migration has ended its link still counts as busy. The delay is needed because
 * the migration's bandwidth limit is removed from the link slightly after the end.
 */
const LINK_BUSY_AFTER_MIGRATION_US = 1_000_000;
const STATE_BY_FINAL_PHASE: Partial<Record<MigrationPhase, GroupMove['state']>> = {
  completed: 'moved',
  failed: 'failed',
  cancelled: 'stopped',
};

export class MigrationHistory {
  readonly #entries = new Map<string, HistoryEntry>();

  add(status: MigrationStatus, nowUs: number): void {
    const { migrationId, side, phase } = status;
    if (side !== 'source') return;
    const sample = { ...status, nowUs, isCopying: phase === 'precopy' || phase === 'stopAndCopy' };
    const existingEntry = this.#entries.get(migrationId);
    const meter =
      existingEntry?.status.isWaiting === false ? existingEntry.meter : new MigrationMeter(sample);
    meter.add(sample);
    const requestedAtUs = existingEntry?.requestedAtUs ?? nowUs;
    this.#entries.set(migrationId, { status, meter, requestedAtUs, updatedAtUs: nowUs });
    if (!(phase in STATE_BY_FINAL_PHASE)) return;
    const ended = [...this.#entries].filter(
      ([, entry]) => entry.status.phase in STATE_BY_FINAL_PHASE,
    );
    for (const [id] of ended.slice(0, -ENDED_MIGRATIONS_KEPT)) this.#entries.delete(id);
  }

  list(nowUs: number, causes: Causes): readonly MigrationFacts[] {
    return [...this.#entries].map(([migrationId, { status, meter, requestedAtUs }]) => ({
      migrationId,
      vm: status.guest,
      from: status.from,
      to: status.to,
      memoryBytes: status.totalBytes,
      state: STATE_BY_FINAL_PHASE[status.phase] ?? (status.isWaiting ? 'waiting' : 'moving'),
      ageMs: Math.round((nowUs - requestedAtUs) / 1000),
      operator: causes.ofMigration(migrationId).by ?? null,
      planId: causes.ofMigration(migrationId).planId ?? null,
      profile: hasRepresentativeSpeed(status) ? meter.profile() : null,
    }));
  }

  /** The bandwidths that migrations to `peer` reached, in bytes per second, oldest first. */
  measuredBandwidthsTo(peer: string): readonly number[] {
    const representativeEntries = this.#entriesTo(peer).filter(({ status }) =>
      hasRepresentativeSpeed(status),
    );
    return representativeEntries.flatMap(({ meter }) => meter.linkBytesPerSec() ?? []);
  }

  isLinkIdle(peer: string, nowUs: number): boolean {
    const isOver = ({ status, updatedAtUs }: HistoryEntry): boolean =>
      status.phase in STATE_BY_FINAL_PHASE && nowUs - updatedAtUs > LINK_BUSY_AFTER_MIGRATION_US;
    return this.#entriesTo(peer).every(isOver);
  }

  #entriesTo(peer: string): readonly HistoryEntry[] {
    return [...this.#entries.values()].filter(({ status }) => status.to === peer);
  }
}

/**
 * Whether a finished migration can predict the speed of the next one. It cannot if it was
 * interrupted or held, copied disks or used post-copy.
 */
function hasRepresentativeSpeed({ receipt }: MigrationStatus): boolean {
  if (receipt === null || receipt.cutoverMs !== null) return false;
  return receipt.cuts + receipt.restarts + receipt.disks.length === 0 && !receipt.postcopy;
}
