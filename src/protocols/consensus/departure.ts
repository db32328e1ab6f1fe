/**
 * When a host that was removed from the cluster stops. The table of hosts drops a voter at once, but the consensus core
 * counts on its vote until a configuration without it is committed. A voter that stops earlier can take the quorum along.
 */

export interface DepartureFacts {
  /** The table of hosts, as this host has applied it, no longer has this host. */
  readonly isDismissed: boolean;
  /** `needed` while the core may count on this host. `released`: a member reported that it does not. */
  readonly vote: 'none' | 'needed' | 'released';
  /** For how long this host has known no leader. */
  readonly leaderlessUs: number;
}

export type Departure =
  | 'stay'
  /** The host ends, and its data directory never starts again. */
  | 'leave'
  /** The host ends, and votes again if it is restarted: nobody has confirmed that the cluster can do without it. */
  | 'giveUp';

/** Members of an earlier release confirm nothing. Below the time for which `host leave` waits. */
export const UNCONFIRMED_US = 15_000_000;

export function departure({ isDismissed, vote, leaderlessUs }: DepartureFacts): Departure {
  if (vote === 'released') return 'leave';
  if (!isDismissed) return 'stay';
  if (vote === 'none') return 'leave';
  return leaderlessUs >= UNCONFIRMED_US ? 'giveUp' : 'stay';
}
