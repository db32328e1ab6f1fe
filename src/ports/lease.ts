/** A term of an election, and the calls that only its holder may make. */
import type { CallOptions } from '../util/pending-calls.ts';

/** Identifies one term. It is plain data, so another host can write with a copy of it. */
export interface Lease {
  /** The name of the election. */
  readonly name: string;
  /** A fencing token: greater than that of every earlier term, but not in steps of 1. */
  readonly token: number;
  /** The id of the cluster. A new cluster counts its tokens from 1. */
  readonly cluster: string;
}

/** The options of a call that only the holder of a lease should make. */
export interface GuardOptions extends CallOptions {
  /**
   * The call rejects with `ERR_DWCP_LEASE_LOST` unless the log still has this term of the lease.
   * `undefined` is `ERR_DWCP_USAGE`: for an unguarded call, leave the key out.
   */
  readonly ifHeld?: Lease;
}

/** A command or a request that takes effect only during a term. */
export type Guarded = { readonly ifHeld?: Lease | undefined };
