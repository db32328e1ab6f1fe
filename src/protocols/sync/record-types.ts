/** The inputs, messages and effects of the host record gossip. */
import type { RecordVersion, SignedRecord } from './record-table.ts';

export interface TravellingRecord extends SignedRecord {
  /** Each host adds the time for which it held the record. The signature does not cover the age. */
  readonly ageMs: number;
}

export type RecordMessage =
  | { readonly type: 'digest'; readonly sums: readonly number[] }
  /** The versions of all the sender's records in the buckets whose sums differ. */
  | {
      readonly type: 'versions';
      readonly bucketCount: number;
      readonly buckets: readonly number[];
      readonly versions: readonly RecordVersion[];
    }
  /** `wanted` names the hosts whose records the sender asks for in return. */
  | {
      readonly type: 'records';
      readonly records: readonly TravellingRecord[];
      readonly wanted: readonly string[];
    };

export type RecordInput =
  /** All hosts of the cluster, according to the log. */
  | { readonly type: 'hosts'; readonly hosts: ReadonlySet<string> }
  /** The hosts to which a link is up. */
  | { readonly type: 'peers'; readonly peers: readonly string[] }
  /**
   * Starts a gossip round. `body` is our current report, published early only if `isNews` is set.
   */
  | { readonly type: 'round'; readonly body: Uint8Array; readonly isNews: boolean }
  | { readonly type: 'heard'; readonly from: string; readonly message: RecordMessage };

export type RecordEffect =
  /** The message may be lost. */
  | { readonly type: 'send'; readonly to: string; readonly message: RecordMessage }
  /** `from` forwarded a record without a valid signature of `host`. */
  | { readonly type: 'forged'; readonly from: string; readonly host: string };
