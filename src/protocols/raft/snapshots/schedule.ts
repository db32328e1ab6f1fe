/**
 * Decides after which entries a snapshot is due. That depends only on the log, so all replicas
 * snapshot at the same points.
 */
import type { Entry } from '../data.ts';
import { entryBytes } from '../entry-size.ts';
import type { RaftLimits } from '../limits.ts';

export class SnapshotSchedule {
  readonly #limits: RaftLimits;
  #bytesSinceDue = 0;

  /** `applied` has the entries after the latest snapshot that the state machine already holds. */
  constructor(limits: RaftLimits, applied: readonly Entry[] = []) {
    this.#limits = limits;
    for (const entry of applied) this.count(entry);
  }

  /** Takes each entry once, in order. Returns whether a snapshot is due after it. */
  count(entry: Entry): boolean {
    const { snapshotEveryEntries, snapshotEveryBytes } = this.#limits;
    if (snapshotEveryEntries === 0) return false;
    this.#bytesSinceDue += entryBytes(entry);
    const isDue =
      entry.index % snapshotEveryEntries === 0 || this.#bytesSinceDue >= snapshotEveryBytes;
    if (isDue) this.#bytesSinceDue = 0;
    return isDue;
  }
}
