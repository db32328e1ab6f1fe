/**
 * The suspicion timeout, in which a suspected host can refute. It is longer in a large cluster, and
 * shrinks as more hosts confirm the suspicion.
 */
export interface Suspicion {
  sinceUs: number;
  /** The hosts whose own probes failed. */
  readonly accusers: Set<string>;
}

/** The timeout reaches its minimum with this many confirmations, not counting the first accuser. */
export const SUSPICION_CONFIRMATIONS = 2;

const MIN_TIMEOUT_BASE_INTERVALS = 4;
const MAX_TO_MIN_TIMEOUT_RATIO = 6;

/**
 * Lifeguard's formula (Dadgar, Phillips, Currey: arXiv 1707.00788). `hostCount` is the cluster size.
 */
export function suspicionTimeoutUs(
  hostCount: number,
  accuserCount: number,
  intervalUs: number,
): number {
  const minTimeoutUs = MIN_TIMEOUT_BASE_INTERVALS * Math.max(1, Math.log10(hostCount)) * intervalUs;
  const requiredConfirmations = Math.min(SUSPICION_CONFIRMATIONS, Math.max(0, hostCount - 2));
  const confirmationCount = Math.max(0, accuserCount - 1);
  if (confirmationCount >= requiredConfirmations) return Math.ceil(minTimeoutUs);
  const maxTimeoutUs = MAX_TO_MIN_TIMEOUT_RATIO * minTimeoutUs;
  const confirmedFraction = Math.log(confirmationCount + 1) / Math.log(requiredConfirmations + 1);
  return Math.ceil(maxTimeoutUs - (maxTimeoutUs - minTimeoutUs) * confirmedFraction);
}
