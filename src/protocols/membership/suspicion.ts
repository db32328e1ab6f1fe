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
export const CONFIRMATIONS = 2;

const MIN_TIMEOUT_FACTOR = 4;
const MAX_TIMEOUT_FACTOR = 6;

/**
 * Lifeguard's formula (Dadgar, Phillips, Currey: arXiv 1707.00788). `hosts` is the cluster size.
 */
export function suspicionTimeoutUs(hosts: number, accusers: number, intervalUs: number): number {
  const least = MIN_TIMEOUT_FACTOR * Math.max(1, Math.log10(hosts)) * intervalUs;
  const requiredConfirmations = Math.min(CONFIRMATIONS, Math.max(0, hosts - 2));
  const confirmed = Math.max(0, accusers - 1);
  if (confirmed >= requiredConfirmations) return Math.ceil(least);
  const most = MAX_TIMEOUT_FACTOR * least;
  const share = Math.log(confirmed + 1) / Math.log(requiredConfirmations + 1);
  return Math.ceil(most - (most - least) * share);
}
