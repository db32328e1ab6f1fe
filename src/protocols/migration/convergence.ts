/**
 * Decides after each pre-copy round whether to switch over, run another round, or report that
 * pre-copy does not converge. A pure function of the measurements; each decision carries its
 * reason.
 */

import type { Interval } from '../../ports/placement.ts';
import { formatBytes, formatRate } from '../../util/units.ts';
import { estimateTimeLeftMs } from '../forecast/duration.ts';
import type { DirtyBytesTrend } from './dirty-trend.ts';

export interface ConvergenceInput {
  /** Rounds done so far; the first sends everything. */
  readonly round: number;
  readonly sentBytes: number;
  readonly elapsedUs: number;
  /** How long the dirty page scan takes with which the downtime begins; default 0. */
  readonly scanMs?: number;
  readonly remainingBytes: number;
  readonly dirtyBytesPerSec: number;
  /** The link's current limit, which caps the measured rate; 0 is unlimited. */
  readonly maxBytesPerSec: number;
  /**
   * The shortest time that a pre-copy round with almost no pages has taken, which measures the
   * link's latency. 0 until there was such a round.
   */
  readonly emptyRoundMs: number;
  /** The current downtime limit. It may have been raised because pre-copy was not converging. */
  readonly maxDowntimeMs: number;
  /**
   * How the number of dirty bytes has developed over the pre-copy rounds, up to the one that just
   * ended.
   */
  readonly trend: DirtyBytesTrend;
  /** The hypervisor has paused the VM by itself, so the switchover must follow. */
  readonly stopped: boolean;
  /**
   * No round is spent on shortening an allowed downtime, because the VM is throttled, or will dirty
   * pages again before it is paused. Default false.
   */
  readonly needsOnlyToFit?: boolean;
}

export interface ConvergenceDecision {
  readonly action: 'round' | 'stopAndCopy' | 'stalled';
  readonly reason: string;
  /** Null when the VM dirties memory at least as fast as the link sends it. */
  readonly etaMs: Interval | null;
  readonly predictedDowntimeMs: number;
  /** The downtime predicted for the fewest dirty bytes that any recent round left. */
  readonly bestRecentDowntimeMs: number;
  /** The dirty page scan's part of both. */
  readonly scanMs: number;
}

/**
 * After this many pre-copy rounds in a row without progress, the next measure to force convergence
 * is taken, such as more compression.
 */
export const STALLED_ROUNDS_MAX = 3;
/**
 * The limit on pre-copy rounds. Without it, a VM whose dirty set shrinks only slightly each round
 * would never finish.
 */
export const PRECOPY_ROUNDS_MAX = 40;
/**
 * Once the downtime limit is met, run another round only if it would leave less than this share of
 * the dirty bytes.
 */
const EXTRA_ROUND_DIRTY_RATIO_MAX = 0.6;
/** Below this downtime, the fixed cost of pausing outweighs what one more round could save. */
const NEGLIGIBLE_DOWNTIME_MS = 8;
/**
 * On a high-latency link, another round cannot usefully reduce a small downtime. So a downtime is
 * also negligible if it is below both half the duration of a round with almost no pages and a tenth
 * of the downtime limit.
 */
const NEGLIGIBLE_SHARE_OF_EMPTY_ROUND = 0.5;
const NEGLIGIBLE_SHARE_OF_MAX_DOWNTIME = 0.1;
/**
 * A prediction leaves out the switchover's own steps, and what the guest writes until it is paused.
 * So rounds that still shrink go on until this much of the limit is spare, or half of it.
 */
const SPARE_DOWNTIME_MS = 150;
/** After this many rounds, stop trying to reduce a downtime that already meets the limit. */
const ROUNDS_MAX_ONCE_CONVERGED = 6;

export function decideConvergence(input: ConvergenceInput): ConvergenceDecision {
  const { trend, remainingBytes, maxDowntimeMs, dirtyBytesPerSec, scanMs = 0 } = input;
  const rate = measuredBytesPerSec(input);
  const sendingMs = transferTimeMs(remainingBytes, rate);
  const predictedDowntimeMs = scanMs + sendingMs;
  const etaMs = estimateTimeLeftMs(remainingBytes, rate, dirtyBytesPerSec);
  const decision = (
    action: ConvergenceDecision['action'],
    reason: string,
  ): ConvergenceDecision => ({
    action,
    reason,
    etaMs,
    predictedDowntimeMs,
    bestRecentDowntimeMs: scanMs + transferTimeMs(trend.recentMinDirtyBytes, rate),
    scanMs,
  });
  const ratesText = `dirty rate ${formatRate(dirtyBytesPerSec)}, transfer rate ${formatRate(rate)}`;
  const remainingText = formatBytes(remainingBytes);
  if (input.stopped)
    return decision(
      'stopAndCopy',
      'little memory is left, so the hypervisor has paused the VM for the final copy',
    );
  if (predictedDowntimeMs <= maxDowntimeMs) {
    const wantsShorterDowntime = !input.needsOnlyToFit && sendingMs > negligibleDowntimeMs(input);
    const isRoundWorthwhile =
      dirtyBytesPerSec / rate < EXTRA_ROUND_DIRTY_RATIO_MAX &&
      !trend.hasFailedToShrink &&
      input.round < ROUNDS_MAX_ONCE_CONVERGED;
    const spareMs = maxDowntimeMs - predictedDowntimeMs;
    const needsMargin =
      spareMs < Math.min(SPARE_DOWNTIME_MS, sendingMs) &&
      sendingMs > NEGLIGIBLE_DOWNTIME_MS &&
      dirtyBytesPerSec < rate &&
      !trend.hasFailedToShrink &&
      input.round < PRECOPY_ROUNDS_MAX;
    if (needsMargin || (wantsShorterDowntime && isRoundWorthwhile)) {
      return decision(
        'round',
        `${predictedDowntimeMs} ms of downtime is within the limit, and one more round will reduce it (${ratesText})`,
      );
    }
    if (wantsShorterDowntime && trend.shouldAwaitDirtyDip && input.round < PRECOPY_ROUNDS_MAX) {
      return decision(
        'round',
        `${remainingText} left is within the limit, but a recent round left only ${formatBytes(trend.recentMinDirtyBytes)}: waiting for another dip`,
      );
    }
    return decision(
      'stopAndCopy',
      `${remainingText} left need ${predictedDowntimeMs} ms of downtime, within the limit of ${maxDowntimeMs} ms (${ratesText})`,
    );
  }
  const overLimitText = `would need ${predictedDowntimeMs} ms of downtime, above the limit of ${maxDowntimeMs} ms (${ratesText})`;
  if (scanMs > maxDowntimeMs && sendingMs <= maxDowntimeMs) {
    return decision(
      'stalled',
      `the last dirty page scan alone takes ${scanMs} ms, so ${remainingText} left ${overLimitText}`,
    );
  }
  if (trend.stalledRounds >= STALLED_ROUNDS_MAX) {
    const stallText = `${trend.stalledRounds} rounds did not get below ${formatBytes(trend.dirtyBytesAtLastProgress)}`;
    return decision(
      'stalled',
      `${stallText}; ${remainingText} left after round ${input.round} ${overLimitText}`,
    );
  }
  if (input.round >= PRECOPY_ROUNDS_MAX) {
    return decision(
      'stalled',
      `after ${input.round} rounds the ${remainingText} left ${overLimitText}`,
    );
  }
  return decision('round', `${remainingText} left ${overLimitText}`);
}

function negligibleDowntimeMs({ emptyRoundMs, maxDowntimeMs }: ConvergenceInput): number {
  const negligibleForLatencyMs = Math.min(
    emptyRoundMs * NEGLIGIBLE_SHARE_OF_EMPTY_ROUND,
    maxDowntimeMs * NEGLIGIBLE_SHARE_OF_MAX_DOWNTIME,
  );
  return Math.max(NEGLIGIBLE_DOWNTIME_MS, negligibleForLatencyMs);
}

function measuredBytesPerSec(input: ConvergenceInput): number {
  if (input.elapsedUs <= 0 || input.sentBytes <= 0) return 1;
  const measured = (input.sentBytes / input.elapsedUs) * 1e6;
  const limitBytesPerSec = input.maxBytesPerSec === 0 ? measured : input.maxBytesPerSec;
  return Math.max(1, Math.min(measured, limitBytesPerSec));
}

function transferTimeMs(bytes: number, rate: number): number {
  return bytes === 0 ? 0 : Math.ceil((bytes / rate) * 1000);
}
