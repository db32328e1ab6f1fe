/**
 * Decides when a host that was removed from the cluster may shut down. The host table drops a voter
 * at once, but the consensus core needs its vote until a configuration without it is committed. A
 * voter that shuts down earlier can cost the cluster its quorum.
 */

export interface DepartureFacts {
  /** This host has applied the log entry that removes it from the host table. */
  readonly isDismissed: boolean;
  /**
   * Whether the cluster still needs this host's vote. `none`: the host is not a voter. `needed`: it
   * may still be needed. `released`: a peer has confirmed that it is not.
   */
  readonly vote: 'none' | 'needed' | 'released';
  /** How long this host has been without a known leader. */
  readonly leaderlessUs: number;
}

export type DepartureDecision =
  | 'stay'
  /** The host shuts down, and its data directory can never be started again. */
  | 'leave'
  /**
   * The host shuts down, but votes again if restarted, because no peer has confirmed that the
   * cluster can do without it.
   */
  | 'giveUp';

/**
 * How long a removed voter that knows no leader waits for a peer to confirm that it may shut down.
 * This is shorter than the timeout of `host leave`.
 */
export const DEPARTURE_CONFIRM_TIMEOUT_US = 15_000_000;

export function decideDeparture({
  isDismissed,
  vote,
  leaderlessUs,
}: DepartureFacts): DepartureDecision {
  if (vote === 'released') return 'leave';
  if (!isDismissed) return 'stay';
  if (vote === 'none') return 'leave';
  return leaderlessUs >= DEPARTURE_CONFIRM_TIMEOUT_US ? 'giveUp' : 'stay';
}
