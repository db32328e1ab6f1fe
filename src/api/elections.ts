/** Elects one host of the cluster for a job. */

/** The options of `node.elect`. */
export interface ElectOptions {
  /**
   * How long the other hosts wait for a silent holder before they take over. From 100 ms to one
   * hour; default 10 s.
   */
  readonly ttlMs?: number | undefined;
  /** Ends the candidacy, and hands the lease over. */
  readonly signal?: AbortSignal | undefined;
}

/** What the callback of `node.elect` gets when its host wins the lease. */
export interface Term {
  /** Aborted when the term ends, before another host may begin one. */
  readonly signal: AbortSignal;
  readonly lease: Lease;
}

/** Identifies one term. It is plain data, so another host can write with a copy of it. */
export interface Lease {
  /** The name of the election. */
  readonly name: string;
  /** A fencing token: greater than that of every earlier term, but not in steps of 1. */
  readonly token: number;
  /** The id of the cluster. A new cluster counts its tokens from 1. */
  readonly cluster: string;
}
