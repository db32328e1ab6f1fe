/**
 * Builds the web UI's one-sentence summary of a migration: what it is doing, when it should end, or
 * what is holding it up.
 */
import type { MigrationStatus } from '../../api.ts';
import { estimateTimeLeftMs } from '../../protocols/forecast/duration.ts';
import { formatRate } from '../../util/units.ts';
import { describeHeldMigration } from '../migration-text.ts';

const STALL_THRESHOLD_MS = 10_000;
/**
 * A migration is reported as not converging once the dirty rate reaches this fraction of its
 * throughput.
 */
const NOT_CONVERGING_DIRTY_RATIO = 0.9;
/** It then has to fall below this fraction, so that a swing of the throughput promises no end. */
const CONVERGING_AGAIN_DIRTY_RATIO = 0.7;
/**
 * These widen the estimated time left into a range, because rates change within a round and the
 * switchover takes time too.
 */
const TIME_LEFT_LOW_FACTOR = 0.6;
const TIME_LEFT_HIGH_FACTOR = 1.8;
const SWITCHOVER_ALLOWANCE_MS = 2000;
const COPYING_PHASES = new Set(['precopy', 'postcopy']);

export interface MigrationSummary {
  readonly sentence: string;
  /**
   * The highest fraction of the VM's memory that has been up to date at the destination, from 0 to
   * 1.
   */
  readonly share: number;
  /** Whether `share` is on its way to 1. A migration that cannot converge may stay at 97 % for ever. */
  readonly isAdvancing: boolean;
  readonly endsInMs: { readonly low: number; readonly high: number } | null;
}

/** Tracks one migration across successive status samples. */
export class MigrationSummarizer {
  #minRemainingBytes = Number.POSITIVE_INFINITY;
  #lastProgressMarker = -1;
  #lastProgressAtMs = 0;
  #isOutrun = false;

  tell(migration: MigrationStatus, nowMs: number): MigrationSummary {
    const progressMarker = migration.ackedBytes + migration.zeroPages;
    if (progressMarker !== this.#lastProgressMarker) {
      this.#lastProgressMarker = progressMarker;
      this.#lastProgressAtMs = nowMs;
    }
    // Before copying starts `remainingBytes` is 0, which must not be mistaken for being finished.
    const isUnderWay = migration.round > 0 || (progressMarker > 0 && migration.remainingBytes > 0);
    if (isUnderWay)
      this.#minRemainingBytes = Math.min(this.#minRemainingBytes, migration.remainingBytes);
    const memoryBytes = Math.max(1, migration.totalBytes);
    const share = Math.round(1000 * Math.max(0, 1 - this.#minRemainingBytes / memoryBytes)) / 1000;
    const { phase, side, round, hold, dirtyBytesPerSec, goodputBytesPerSec } = migration;
    const ratio = this.#isOutrun ? CONVERGING_AGAIN_DIRTY_RATIO : NOT_CONVERGING_DIRTY_RATIO;
    this.#isOutrun = round > 0 && dirtyBytesPerSec >= ratio * goodputBytesPerSec;
    // A held migration ends only when it is cut over.
    const mayEnd = !this.#isOutrun && hold?.isCuttingOver !== false;
    const endsInMs = mayEnd ? estimateTimeLeft(migration) : null;
    const sentence = this.#describeStatus(migration, endsInMs, nowMs);
    const isCopying = side === 'source' && COPYING_PHASES.has(phase) && !hold?.isHolding;
    const isAdvancing = isCopying && (phase === 'postcopy' || !this.#isOutrun);
    return { sentence, share: phase === 'completed' ? 1 : share, isAdvancing, endsInMs };
  }

  #describeStatus(
    migration: MigrationStatus,
    timeLeft: MigrationSummary['endsInMs'],
    nowMs: number,
  ): string {
    const { error, receipt, dirtyBytesPerSec: dirtyRate, goodputBytesPerSec: goodput } = migration;
    if (error !== null) return [error.message, error.hint].filter((text) => text).join('. ');
    if (receipt !== null) {
      const seconds = (receipt.totalMs / 1000).toFixed(1);
      const unverifiedSuffix = receipt.unverifiedReason
        ? ` Not verified: ${receipt.unverifiedReason}.`
        : '';
      if (receipt.isStopped) return `Migrated in ${seconds} s while stopped.${unverifiedSuffix}`;
      return `Migrated in ${seconds} s with ${Math.round(receipt.stoppedMs)} ms of downtime.${unverifiedSuffix}`;
    }
    const isDestination = migration.side === 'destination';
    if (isDestination && migration.phase === 'completed') return `Arrived from ${migration.from}.`;
    if (migration.hold?.isHolding) return `${capitalize(describeHeldMigration(migration))}.`;
    if (!COPYING_PHASES.has(migration.phase)) return capitalize(migration.reason);
    // Only the source host measures rates and progress, so the destination refers the user to it.
    if (isDestination)
      return `${capitalize(migration.reason)}. The web UI of ${migration.from} shows the progress.`;
    const stalledMs = nowMs - this.#lastProgressAtMs;
    if (stalledMs >= STALL_THRESHOLD_MS) {
      return `No progress for ${Math.round(stalledMs / 1000)} s: ${migration.reason}`;
    }
    if (migration.phase === 'precopy' && migration.round > 1 && this.#isOutrun) {
      return `Does not converge: the guest writes ${formatRate(dirtyRate)}, the link carries ${formatRate(goodput)}. ${capitalize(migration.reason)}`;
    }
    if (timeLeft === null) return capitalize(migration.reason);
    return `Ends in ${roundedSeconds(timeLeft.low, Math.floor)} to ${roundedSeconds(timeLeft.high, Math.ceil)} s.`;
  }
}

/**
 * Estimates the time left. Null until the first round has measured the throughput and the dirty
 * rate.
 */
function estimateTimeLeft(migration: MigrationStatus): MigrationSummary['endsInMs'] {
  const {
    round,
    remainingBytes,
    goodputBytesPerSec: goodput,
    dirtyBytesPerSec: dirtyRate,
  } = migration;
  if (migration.phase !== 'precopy' || round < 1) return null;
  const ms = estimateTimeLeftMs(remainingBytes, goodput, dirtyRate)?.high ?? 0;
  return {
    low: TIME_LEFT_LOW_FACTOR * ms,
    high: TIME_LEFT_HIGH_FACTOR * ms + SWITCHOVER_ALLOWANCE_MS,
  };
}

function roundedSeconds(ms: number, round: (value: number) => number): number {
  const seconds = ms / 1000;
  return seconds < 20 ? round(seconds) : round(seconds / 5) * 5;
}

function capitalize(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}
