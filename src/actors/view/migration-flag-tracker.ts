/**
 * Remembers the feature flags that each outgoing migration used, so that its result can be
 * attributed to them when it ends.
 */
import type { MigrationStatus } from '../../api.ts';
import type { Flag } from '../../ports/rollout.ts';
import type { MigrationObservation } from '../../protocols/rollout/rollout.ts';

/**
 * How many migrations' flag choices are remembered, which is more than can be active at once. The
 * limit is needed because a refused migration never reports an end, so its entry would leak.
 */
const TRACKED_MIGRATIONS_MAX = 2048;
const GIB = 2 ** 30;

export interface MigrationObserved {
  readonly type: 'moved';
  readonly flag: Flag;
  readonly migration: MigrationObservation;
}

export class MigrationFlagTracker {
  /**
   * Evaluates a feature flag. The default turns every flag on, for hosts that take no part in
   * staged roll-outs.
   */
  isOn: (flag: Flag) => boolean = () => true;
  readonly #flagsByMigration = new Map<string, Map<Flag, boolean>>();

  /**
   * Returns whether `flag` is on, and records that this migration counts toward the flag's roll-out
   * statistics. Call it only where the flag actually affects the migration.
   */
  evaluateAndRecord(flag: Flag, migrationId: string): boolean {
    const isOn = this.isOn(flag);
    this.#flagsByMigration.set(
      migrationId,
      (this.#flagsByMigration.get(migrationId) ?? new Map()).set(flag, isOn),
    );
    const [oldest = ''] = this.#flagsByMigration.keys();
    if (this.#flagsByMigration.size > TRACKED_MIGRATIONS_MAX) this.#flagsByMigration.delete(oldest);
    return isOn;
  }

  /**
   * Returns the migration's result once for each feature flag that it used. Empty if the migration
   * is still running or was cancelled.
   */
  flagResultsOf({
    migrationId: id,
    phase,
    receipt,
    totalBytes,
  }: MigrationStatus): readonly MigrationObserved[] {
    if (receipt === null && phase !== 'failed' && phase !== 'cancelled') return [];
    const chosen = this.#flagsByMigration.get(id) ?? [];
    this.#flagsByMigration.delete(id);
    if (phase === 'cancelled') return [];
    const hasSucceededIntact = receipt !== null && receipt.differentPages === 0;
    const msPerGib = hasSucceededIntact
      ? Math.round((receipt.totalMs * GIB) / Math.max(1, totalBytes))
      : null;
    return [...chosen].map(([flag, isOn]) => ({
      type: 'moved',
      flag,
      migration: { id, isOn, msPerGib },
    }));
  }
}
