/** The inputs, messages and effects of the host record gossip. */
import type { RecordVersion, SignedRecord } from './record-table.ts';

export interface TransmittedRecord extends SignedRecord {
  /**
   * The record's age. Each host that forwards it adds the time for which it held the record, so the
   * signature cannot cover this field.
   */
  readonly ageMs: number;
}

export type RecordMessage =
  | { readonly type: 'digest'; readonly sums: readonly number[] }
  /** The reply to `digest`: the sender's record versions in the buckets whose checksums differ. */
  | {
      readonly type: 'versions';
      readonly bucketCount: number;
      readonly buckets: readonly number[];
      readonly versions: readonly RecordVersion[];
    }
  /** `wanted` names the hosts whose records the sender asks for in return. */
  | {
      readonly type: 'records';
      readonly records: readonly TransmittedRecord[];
      readonly wanted: readonly string[];
    };

export type RecordInput =
  /** Publishes this host's report at once. */
  | { readonly type: 'announce'; readonly body: Uint8Array }
  /** All hosts of the cluster, according to the log. */
  | { readonly type: 'hosts'; readonly hosts: ReadonlySet<string> }
  /** The hosts to which a link is up. */
  | { readonly type: 'peers'; readonly peers: readonly string[] }
  /**
   * Starts a gossip round. `body` is this host's current resource report. It is published at a
   * regular interval, and sooner if `isSignificantChange` says that it has changed significantly.
   */
  | { readonly type: 'round'; readonly body: Uint8Array; readonly isSignificantChange: boolean }
  | { readonly type: 'received'; readonly from: string; readonly message: RecordMessage };

export type RecordEffect =
  /** The message may be lost. */
  | { readonly type: 'send'; readonly to: string; readonly message: RecordMessage }
  /** `from` forwarded a record without a valid signature of `host`. */
  | { readonly type: 'forged'; readonly from: string; readonly host: string };
