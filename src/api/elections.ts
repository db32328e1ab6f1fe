/** Elects one host of the cluster for a job. */
import type { Lease } from '../ports/lease.ts';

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
