/** The inputs, messages and effects of the core of host records. */
import type { RecordVersion, SignedRecord } from './record-table.ts';

export interface TravellingRecord extends SignedRecord {
  /** Each host adds the time for which it held the record. The signature does not cover the age. */
  readonly ageMs: number;
}

export type RecordMessage =
  | { readonly type: 'digest'; readonly sums: readonly number[] }
  /** All that the sender holds in the buckets whose sums differ. */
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
  /** All hosts of the group, as its log has them. */
  | { readonly type: 'hosts'; readonly hosts: ReadonlySet<string> }
  /** The hosts that a message would reach. */
  | { readonly type: 'peers'; readonly peers: readonly string[] }
  /** This host's current record. Only a `body` that `isNews` is written before the next renewal. */
  | { readonly type: 'round'; readonly body: Uint8Array; readonly isNews: boolean }
  | { readonly type: 'heard'; readonly from: string; readonly message: RecordMessage };

export type RecordEffect =
  /** The message may be lost. */
  | { readonly type: 'send'; readonly to: string; readonly message: RecordMessage }
  /** `from` passed on a record that `host` has not signed. */
  | { readonly type: 'forged'; readonly from: string; readonly host: string };
