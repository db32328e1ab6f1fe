/**
 * Stores the gradual roll-outs of feature flags in the replicated log. Each flag has one document,
 * to which the result of a finished migration is added as a note until the roll-out's next
 * decision.
 */
import type { Flag } from '../../ports/rollout.ts';
import {
  isInProgress,
  type Rollout,
  withMigrationObservations,
} from '../../protocols/rollout/rollout.ts';
import { Shelf, type ShelfDependencies } from '../consensus/shelf.ts';
import type { MigrationObserved } from '../view/migration-flag-tracker.ts';
import { parseMigrationObservation, ROLLOUT_DOCUMENT_KIND } from './schemas.ts';

export class Rollouts extends Shelf<Rollout> {
  constructor(dependencies: ShelfDependencies) {
    super(dependencies, ROLLOUT_DOCUMENT_KIND);
  }

  getWithMigrationResults(flag: Flag): Rollout | null {
    const rollout = this.get(flag);
    const recordedMigrations = this.document(flag)?.notes.flatMap(
      (note) => parseMigrationObservation(note) ?? [],
    );
    return rollout && withMigrationObservations(rollout, recordedMigrations ?? []);
  }

  /**
   * Writes a finished migration's result to the replicated log, if the flag's roll-out is open and
   * still needs such results. A failed write is ignored: it only means one result fewer.
   */
  recordMigrationResult({ flag, migration }: MigrationObserved): void {
    const rollout = this.getWithMigrationResults(flag);
    if (rollout === null || !isInProgress(rollout)) return;
    const isSampled = withMigrationObservations(rollout, [migration]).moves.includes(migration);
    if (isSampled) this.annotate(flag, JSON.stringify(migration), () => {});
  }
}
