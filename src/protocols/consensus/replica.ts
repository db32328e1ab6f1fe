/** Read guarantees and replica roles, shared by Raft and PBFT. */

/** Sees every write acknowledged before the read began. Costs one round trip to a quorum. */
export interface Linearizable {
  readonly kind: 'linearizable';
}

/**
 * A linearizable read without a round trip, on the leader only. Safe as long as no clock in the
 * cluster drifts more than `maxDriftPpm` from real time. Without a valid lease it falls back to an
 * ordinary linearizable read.
 */
export interface Lease {
  readonly kind: 'lease';
  readonly maxDriftPpm: number;
}

/** A read of whatever state this replica has applied, however outdated. */
export interface Stale {
  readonly kind: 'stale';
}

/** How current the result of a read must be. */
export type ReadGuarantee = Linearizable | Lease | Stale;

/** A `preCandidate` is asking whether it could win an election, before it starts one. */
export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader';
