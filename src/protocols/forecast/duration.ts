/**
 * Estimates the duration of a pre-copy migration. Each round sends the pages dirtied during the
 * previous one. A page is sent once per round however often it is written, so what matters is how
 * much distinct memory is dirtied during a round, not the write rate.
 */
import type { Interval } from '../../ports/placement.ts';

export interface MigrationForecastInput {
  /** The bytes to send in the first round. */
  readonly bytes: number;
  readonly bytesPerSec: number;
  /** How many distinct bytes the guest dirties within `seconds`. */
  readonly dirtiedBytesAfter: (seconds: number) => number;
  readonly maxDowntimeMs: number;
}

const PRECOPY_ROUNDS_MAX = 40;

/** The total time in milliseconds, including downtime. Null if pre-copy would not converge. */
export function estimateMigrationMs({
  bytes,
  bytesPerSec,
  dirtiedBytesAfter,
  maxDowntimeMs,
}: MigrationForecastInput): number | null {
  if (bytesPerSec <= 0) return null;
  let remainingBytes = bytes;
  let seconds = 0;
  for (let round = 0; round < PRECOPY_ROUNDS_MAX; round += 1) {
    const roundSeconds = remainingBytes / bytesPerSec;
    seconds += roundSeconds;
    // A round this short fits within the allowed downtime, so it is the last one.
    if (roundSeconds * 1000 <= maxDowntimeMs) return seconds * 1000;
    const nextRoundBytes = dirtiedBytesAfter(roundSeconds);
    if (nextRoundBytes >= remainingBytes && nextRoundBytes > (maxDowntimeMs / 1000) * bytesPerSec)
      return null;
    remainingBytes = nextRoundBytes;
  }
  return null;
}

/** The dirtied bytes of a guest that writes at a steady rate, capped at its memory size. */
export function steadyDirtyModel(
  dirtyBytesPerSec: number,
  memoryBytes: number,
): MigrationForecastInput['dirtiedBytesAfter'] {
  return (seconds) => Math.min(memoryBytes, dirtyBytesPerSec * seconds);
}

/**
 * The remaining time of a running migration. `low` assumes that the guest stops writing, and `high`
 * that it keeps writing until the end. Null if it dirties memory at least as fast as the link
 * sends.
 */
export function estimateTimeLeftMs(
  remainingBytes: number,
  bytesPerSec: number,
  dirtyBytesPerSec: number,
): Interval | null {
  if (bytesPerSec <= 0 || dirtyBytesPerSec >= bytesPerSec) return null;
  const msAtRate = (rate: number): number => Math.ceil((remainingBytes / rate) * 1000);
  return { low: msAtRate(bytesPerSec), high: msAtRate(bytesPerSec - dirtyBytesPerSec) };
}
