/** Serves etcd's gRPC Put and Range calls from one of our members. */

import type { ActorRef } from '../../../src/actors/host/system.ts';
import type { ReplicaMessage } from '../../../src/actors/raft/messages.ts';
import { serveUnary, type UnaryMethod } from './grpc-unary.ts';
import type { KvStore } from './store.ts';
import { decodeRange, encodeRangeAnswer, PUT, RANGE } from './wire.ts';

const TIMEOUT_MS = 20_000;
/** etcd replies to a Put with a header. Our reply is empty. */
const DONE = Buffer.alloc(0);

export function serveKv(replica: ActorRef<ReplicaMessage>, store: KvStore): Promise<number> {
  // The encoded request is used as the log command, so it need not be decoded before it is applied.
  const put: UnaryMethod = (command, answer) => {
    replica.tell({
      type: 'propose',
      command,
      timeoutMs: TIMEOUT_MS,
      done: (outcome) => answer(outcome.ok ? null : outcome.error, DONE),
    });
  };
  const range: UnaryMethod = (bytes, answer) => {
    const request = decodeRange(bytes);
    replica.tell({
      type: 'read',
      guarantee: { kind: request.isSerializable ? 'stale' : 'linearizable' },
      timeoutMs: TIMEOUT_MS,
      done: (outcome) => {
        if (!outcome.ok) return answer(outcome.error, DONE);
        const { revision } = store.count;
        answer(null, encodeRangeAnswer({ value: store.get(request.key), revision }));
      },
    });
  };
  return serveUnary(
    new Map([
      [PUT, put],
      [RANGE, range],
    ]),
  );
}
