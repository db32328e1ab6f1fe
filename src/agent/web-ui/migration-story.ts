/**
 * Builds the web UI's one-sentence summary of a migration: what it is doing, when it should end, or
 * what is holding it up.
 */
import type { MigrationStatus } from '../../api.ts';
import { timeLeftMs } from '../../protocols/forecast/duration.ts';
import { formatRate } from '../../util/units.ts';
import { describeHold } from '../hold-text.ts';

const STILL_MS = 10_000;
/**
 * A migration is reported as not converging once the dirty rate reaches this fraction of its
 * throughput.
 */
const NOT_CONVERGING_FRACTION = 0.9;
/**
 * These widen the estimated time left into a range, because rates change within a round and the
 * switchover takes time too.
 */
const ESTIMATE_LOW_FACTOR = 0.6;
const ESTIMATE_HIGH_FACTOR = 1.8;
const LAST_STEPS_MS = 2000;
const WAITS = new Set(['precopy', 'postcopy']);

export interface MigrationStory {
  readonly sentence: string;
  /**
   * The highest fraction of the VM's memory that has been up to date at the destination, from 0 to
   * 1.
   */
  readonly share: number;
  readonly endsInMs: { readonly low: number; readonly high: number } | null;
}

/** Tracks one migration across successive status samples. */
export class MigrationStoryBuilder {
  #leastBytes = Number.POSITIVE_INFINITY;
  #seenBytes = -1;
  #changedAtMs = 0;

  tell(migration: MigrationStatus, nowMs: number): MigrationStory {
    const arrived = migration.ackedBytes + migration.zeroPages;
    if (arrived !== this.#seenBytes) {
      this.#seenBytes = arrived;
      this.#changedAtMs = nowMs;
    }
    // Before copying starts `remainingBytes` is 0, which must not be mistaken for being finished.
    const isUnderWay = migration.round > 0 || (arrived > 0 && migration.remainingBytes > 0);
    if (isUnderWay) this.#leastBytes = Math.min(this.#leastBytes, migration.remainingBytes);
    const memory = Math.max(1, migration.totalBytes);
    const share = Math.round(1000 * Math.max(0, 1 - this.#leastBytes / memory)) / 1000;
    const endsInMs = endOf(migration);
    const sentence = this.#sentence(migration, endsInMs, nowMs);
    return { sentence, share: migration.phase === 'completed' ? 1 : share, endsInMs };
  }

  #sentence(migration: MigrationStatus, ends: MigrationStory['endsInMs'], nowMs: number): string {
    const { error, receipt, dirtyBytesPerSec: writes, goodputBytesPerSec: carries } = migration;
    if (error !== null) return [error.message, error.hint].filter((text) => text).join('. ');
    if (receipt !== null) {
      const seconds = (receipt.totalMs / 1000).toFixed(1);
      const unverified = receipt.unverifiedReason
        ? ` Not verified: ${receipt.unverifiedReason}.`
        : '';
      return `Migrated in ${seconds} s with ${Math.round(receipt.stoppedMs)} ms of downtime.${unverified}`;
    }
    const isArrival = migration.side === 'destination';
    if (isArrival && migration.phase === 'completed') return `Arrived from ${migration.from}.`;
    if (migration.hold?.isHolding) return `${capitalize(describeHold(migration))}.`;
    if (!WAITS.has(migration.phase)) return capitalize(migration.reason);
    // Only the source host measures rates and progress, so the destination refers the user to it.
    if (isArrival)
      return `${capitalize(migration.reason)}. The web UI of ${migration.from} shows the progress.`;
    const stillMs = nowMs - this.#changedAtMs;
    if (stillMs >= STILL_MS) {
      return `No progress for ${Math.round(stillMs / 1000)} s: ${migration.reason}`;
    }
    if (migration.round > 1 && writes >= NOT_CONVERGING_FRACTION * carries) {
      return `Does not converge: the guest writes ${formatRate(writes)}, the link carries ${formatRate(carries)}. ${capitalize(migration.reason)}`;
    }
    if (ends === null) return capitalize(migration.reason);
    return `Ends in ${rounded(ends.low, Math.floor)} to ${rounded(ends.high, Math.ceil)} s.`;
  }
}

/**
 * Estimates the time left. Null until the first round has measured the throughput and the dirty
 * rate, and when the migration does not converge.
 */
function endOf(migration: MigrationStatus): MigrationStory['endsInMs'] {
  const {
    round,
    remainingBytes,
    goodputBytesPerSec: carries,
    dirtyBytesPerSec: writes,
  } = migration;
  if (migration.phase !== 'precopy' || round < 1 || writes >= NOT_CONVERGING_FRACTION * carries)
    return null;
  const ms = timeLeftMs(remainingBytes, carries, writes)?.high ?? 0;
  return { low: ESTIMATE_LOW_FACTOR * ms, high: ESTIMATE_HIGH_FACTOR * ms + LAST_STEPS_MS };
}

function rounded(ms: number, round: (value: number) => number): number {
  const seconds = ms / 1000;
  return seconds < 20 ? round(seconds) : round(seconds / 5) * 5;
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
