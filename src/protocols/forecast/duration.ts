/**
 * How long a move takes. Rounds send what the one before left, and meanwhile the guest writes: a page that is written often
 * travels once a round, so what counts is how much memory is touched in the time of a round, not how fast.
 */
import type { Interval } from '../../ports/placement.ts';

export interface MoveToCome {
  /** That travel at first. */
  readonly bytes: number;
  readonly bytesPerSec: number;
  /** Distinct memory that the guest writes in so many seconds. */
  readonly dirtied: (seconds: number) => number;
  readonly maxDowntimeMs: number;
}

const ROUNDS_MAX = 40;

/** Milliseconds, the pause included; null for a guest that rounds alone do not catch up with. */
export function moveMs({ bytes, bytesPerSec, dirtied, maxDowntimeMs }: MoveToCome): number | null {
  if (bytesPerSec <= 0) return null;
  let left = bytes;
  let seconds = 0;
  for (let round = 0; round < ROUNDS_MAX; round += 1) {
    const lasts = left / bytesPerSec;
    seconds += lasts;
    // A round this short fits into the pause.
    if (lasts * 1000 <= maxDowntimeMs) return seconds * 1000;
    const next = dirtied(lasts);
    if (next >= left && next > (maxDowntimeMs / 1000) * bytesPerSec) return null;
    left = next;
  }
  return null;
}

/** The dirtied bytes of a guest that writes at a steady rate, capped at its memory size. */
export function evenly(dirtyBytesPerSec: number, memoryBytes: number): MoveToCome['dirtied'] {
  return (seconds) => Math.min(memoryBytes, dirtyBytesPerSec * seconds);
}

/**
 * The time left of a running move. `low` assumes no further writes, `high` writes until the last
 * byte. Null when the guest writes as fast as the link carries.
 */
export function timeLeftMs(
  remainingBytes: number,
  bytesPerSec: number,
  dirtyBytesPerSec: number,
): Interval | null {
  if (bytesPerSec <= 0 || dirtyBytesPerSec >= bytesPerSec) return null;
  const after = (rate: number): number => Math.ceil((remainingBytes / rate) * 1000);
  return { low: after(bytesPerSec), high: after(bytesPerSec - dirtyBytesPerSec) };
}
