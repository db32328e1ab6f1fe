/**
 * The subset of etcd's gRPC API that the consensus benchmarks use. Our own members serve the same Put
 * and Range, so that one client can load both.
 */
import protobuf from 'protobufjs';

export const PUT = '/etcdserverpb.KV/Put';
export const RANGE = '/etcdserverpb.KV/Range';
export const STATUS = '/etcdserverpb.Maintenance/Status';

const { root } = protobuf.parse(`
  syntax = "proto3";
  message Header { uint64 member_id = 2; uint32 revision = 3; }
  message KeyValue { bytes value = 5; }
  message PutRequest { bytes key = 1; bytes value = 2; }
  message RangeRequest { bytes key = 1; bool serializable = 7; }
  message RangeAnswer { Header header = 1; repeated KeyValue kvs = 2; }
  message StatusAnswer { Header header = 1; uint64 leader = 4; }
  message Snapshot {
    double revision = 1; double value_bytes = 2; double operation_sum = 3;
    repeated PutRequest pairs = 4;
  }
`);

export interface AppliedCount {
  /** The number of Puts, which is how etcd counts revisions. */
  readonly revision: number;
  readonly valueBytes: number;
  /** The sum of the operations' numbers, which reveals a repeated or missing operation. */
  readonly operationSum: number;
}

export interface Codec<Message> {
  encode(message: Message): Buffer;
  decode(bytes: Uint8Array): Message;
}

function codecOf<Message extends object>(name: string): Codec<Message> {
  const type = root.lookupType(name);
  return {
    encode: (message) => type.encode(message).finish() as Buffer,
    decode: (bytes) => type.decode(bytes) as Message,
  };
}

type Pair = Readonly<Record<'key' | 'value', Uint8Array>>;
export const PutRequest = codecOf<Pair>('PutRequest');

/** A serializable read comes from the asked member's applied state, which may be stale. */
export const RangeRequest = codecOf<{ key: Uint8Array; serializable: boolean }>('RangeRequest');

export interface RangeAnswer {
  /** The revision grows by one with every Put. */
  readonly header: { readonly revision: number };
  readonly kvs: readonly { readonly value: Uint8Array }[];
}
export const RangeAnswer = codecOf<RangeAnswer>('RangeAnswer');

export const StatusAnswer = codecOf<{ header: { memberId: unknown }; leader: unknown }>(
  'StatusAnswer',
);

/** Our members' own, and no part of etcd's API. */
export const Snapshot = codecOf<AppliedCount & { pairs: readonly Pair[] }>('Snapshot');
