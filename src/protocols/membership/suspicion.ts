/** How long a suspected host may take to object: longer in a large group, shorter the more hosts asked in vain. */
export interface Suspicion {
  sinceUs: number;
  /** Each asked by itself. */
  readonly accusers: Set<string>;
}

/** Beside the first accuser; more change nothing. */
export const CONFIRMATIONS = 2;

const FACTOR = 4;
const MAX_FACTOR = 6;

/** `hosts` counts the whole group; after Lifeguard (Dadgar, Phillips, Currey: arXiv 1707.00788). */
export function suspicionTimeoutUs(hosts: number, accusers: number, intervalUs: number): number {
  const least = FACTOR * Math.max(1, Math.log10(hosts)) * intervalUs;
  const wanted = Math.min(CONFIRMATIONS, Math.max(0, hosts - 2));
  const confirmed = Math.max(0, accusers - 1);
  if (confirmed >= wanted) return Math.ceil(least);
  const most = MAX_FACTOR * least;
  const share = Math.log(confirmed + 1) / Math.log(wanted + 1);
  return Math.ceil(most - (most - least) * share);
}
