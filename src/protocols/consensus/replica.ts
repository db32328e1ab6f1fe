/** The words in which a replica of either engine is read and described. */

/** Sees every write acknowledged before the read began; costs a round to a majority. */
export interface Linearizable {
  readonly kind: 'linearizable';
}

/**
 * Linearizable without a round, on the leader only, as long as no clock of the group drifts more
 * than `maxDriftPpm` against true time. Where the lease does not hold it becomes a linearizable read.
 */
export interface Lease {
  readonly kind: 'lease';
  readonly maxDriftPpm: number;
}

/** Whatever this replica has applied, however old. */
export interface Stale {
  readonly kind: 'stale';
}

export type ReadGuarantee = Linearizable | Lease | Stale;

export type Role = 'follower' | 'preCandidate' | 'candidate' | 'leader';
