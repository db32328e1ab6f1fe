/**
 * A guest's load: the time that the link needs for its writes, divided by the time in which it made
 * them. A longer window never has a higher load, because the guest overwrites its own changes. So a
 * load above 1 keeps every shorter round from shrinking too.
 */
import type { WriteSample } from '../../ports/memory.ts';

export interface MeasuredWrites extends WriteSample {
  /** This migration's share of the link's known rate, or the most that it has sent if that is more. */
  readonly linkBytesPerSec: number;
}

/** Allows for a link that compresses better than the sample did. */
const HOPELESS_LOAD_MIN = 1.1;
/** A round that leaves more than this share of its own cost is not worth waiting for. */
const FUTILE_ROUND_RATIO = 0.6;
/** The load must also have lasted through this last part of its window, or it was a burst. */
const RECENT_SHARE = 0.25;

export function peakLoad({ windows, linkBytesPerSec }: MeasuredWrites): number {
  const rates = windows.map(({ lengthUs, wireBytes }) => (wireBytes / lengthUs) * 1e6);
  return Math.max(0, ...rates) / Math.max(1, linkBytesPerSec);
}

export function recentLoad(writes: MeasuredWrites, lengthUs: number): number {
  return sendingUs(writes, lengthUs) / lengthUs;
}

/**
 * Whether no round will fit into `downtimeUs`, and the next one would gain little. `roundUs` is how
 * long the last one took.
 */
export function isNextRoundFutile(
  writes: MeasuredWrites,
  roundUs: number,
  downtimeUs: number,
): boolean {
  const windowUs = Math.max(downtimeUs, FUTILE_ROUND_RATIO * sendingUs(writes, roundUs));
  return [windowUs, RECENT_SHARE * windowUs].every(
    (lengthUs) => recentLoad(writes, lengthUs) > HOPELESS_LOAD_MIN,
  );
}

/** How long the link needs for the writes of the last `lengthUs`. Errs on the low side. */
function sendingUs({ windows, linkBytesPerSec }: MeasuredWrites, lengthUs: number): number {
  const below = windows.findLast((each) => each.lengthUs <= lengthUs);
  const above = windows.find((each) => each.lengthUs > lengthUs);
  const { lengthUs: fromUs = 0, wireBytes: fromBytes = 0 } = below ?? {};
  const bytesPerUs = above ? (above.wireBytes - fromBytes) / (above.lengthUs - fromUs) : 0;
  return ((fromBytes + bytesPerUs * (lengthUs - fromUs)) / Math.max(1, linkBytesPerSec)) * 1e6;
}
