/**
 * One member of a group, a process of its own: the shipped replica of Raft or PBFT, with its log on a
 * disk and real links. It loads itself as an embedding process would, and serves clients over gRPC.
 */
import { startPbft } from '../../src/actors/pbft/start.ts';
import { startReplica } from '../../src/actors/raft/start.ts';
import type { StandaloneReplicaOptions } from '../../src/actors/standalone.ts';
import type { ReadGuarantee } from '../../src/protocols/raft/types.ts';
import { processCpuUs } from '../../src/system/cpu.ts';
import { assert } from '../../src/util/assert.ts';
import { childPlan, serve } from '../child.ts';
import { monotonicMs } from '../until.ts';
import { serveUnary, type UnaryMethod } from './kv/grpc-unary.ts';
import { generateValue, keyOf, type LoadPlan, runLoad } from './kv/load.ts';
import { KvStore } from './kv/store.ts';
import { PUT, PutRequest, RANGE, RangeAnswer, RangeRequest } from './kv/wire.ts';

export type Engine = 'pbft' | 'raft';

export interface MemberPlan extends StandaloneReplicaOptions {
  readonly engine: Engine;
}

export type Member = typeof functions;

const TIMEOUT_MS = 60_000;

const { engine, ...plan } = childPlan<MemberPlan>();
const store = new KvStore();
const options = { ...plan, group: 'bench', application: store };
const replica = await (engine === 'pbft' ? startPbft(options) : startReplica(options));

function put(operation: number, valueBytes: number): Promise<unknown> {
  const request = { key: keyOf(operation), value: generateValue(operation, valueBytes) };
  return replica.propose(PutRequest.encode(request), TIMEOUT_MS);
}

/** The encoded request is the log's command. etcd answers with a header, and we with nothing. */
const servePut: UnaryMethod = async (command) => {
  await replica.propose(command, TIMEOUT_MS);
  return new Uint8Array();
};

const serveRange: UnaryMethod = async (request) => {
  const { key, serializable } = RangeRequest.decode(request);
  await replica.read({ kind: serializable ? 'stale' : 'linearizable' }, TIMEOUT_MS);
  const value = store.get(key);
  return RangeAnswer.encode({ header: store.count, kvs: value === null ? [] : [{ value }] });
};

const functions = {
  /** Resolves with the port on which etcd's Put and Range are served. */
  serveGrpc: () => serveUnary({ [PUT]: servePut, [RANGE]: serveRange }),
  status: () => replica.status(),
  count: () => store.count,
  processorUs: processCpuUs,
  load: (load: LoadPlan) => runLoad(load, (operation) => put(operation, load.valueBytes)),
  reads: (load: LoadPlan, guarantee: ReadGuarantee) =>
    runLoad(load, async (operation) => {
      await replica.read(guarantee, TIMEOUT_MS);
      assert(store.get(keyOf(operation)) !== null, 'a read finds a value');
    }),
  /** Proposes one command, and resolves with the moment at which it is known to be applied. */
  probe: (operation: number, valueBytes: number) => put(operation, valueBytes).then(monotonicMs),
  /** Resolves with the milliseconds until `to` leads. */
  async transfer(to: string) {
    const startedMs = monotonicMs();
    await replica.transferLeadership(to);
    return monotonicMs() - startedMs;
  },
};
serve(functions);
