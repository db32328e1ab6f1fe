/** One member of a group as a process of its own, ordered by PBFT or by Raft: real links, its log on a disk. */

import { startPbft } from '../../src/actors/pbft/start.ts';
import { startReplica } from '../../src/actors/raft/start.ts';
import type { StandaloneMember } from '../../src/actors/standalone.ts';
import { assert } from '../../src/util/assert.ts';
import { quantile } from '../statistics.ts';
import { type MemberPlan, memberPlan, serveOrders } from './member-processes.ts';

export type Engine = 'pbft' | 'raft';

export type MemberOrder = ({ readonly type: 'load' } & Load) | { readonly type: 'count' };

export interface Load {
  /** Each client sends at least one request, and goes on until this time is over. */
  readonly forMs: number;
  readonly inflight: number;
  readonly valueBytes: number;
}

export type MemberAnswer =
  | { readonly type: 'ready' }
  | {
      readonly type: 'loaded';
      readonly operations: number;
      readonly seconds: number;
      readonly medianMs: number;
    }
  | {
      readonly type: 'counted';
      readonly operations: number;
      readonly bytes: number;
      readonly processorUs: number;
      readonly leader: string | null;
    };

const VALUE = Buffer.alloc(1 << 16, 'what every member must have run');
const TIMEOUT_MS = 60_000;

/** Counts the commands, and the bytes of those that arrived right. */
class Counter {
  operations = 0;
  bytes = 0;

  execute(command: Uint8Array): Uint8Array {
    this.operations += 1;
    if (VALUE.compare(command, 0, command.length, 0, command.length) === 0)
      this.bytes += command.length;
    return new Uint8Array(1);
  }
  encode(): Uint8Array {
    return new TextEncoder().encode(JSON.stringify([this.operations, this.bytes]));
  }
  restore(state: Uint8Array): void {
    const [operations = 0, bytes = 0] = JSON.parse(new TextDecoder().decode(state)) as number[];
    Object.assign(this, { operations, bytes });
  }
}

const application = new Counter();

async function start(
  engine: Engine,
  { identity, members, dataDir }: MemberPlan,
): Promise<StandaloneMember> {
  const all = members.map(({ id, port }) => ({ id, address: { host: '127.0.0.1', port } }));
  const peers = all.filter(({ id }) => id !== identity.nodeId);
  const listen = all.find(({ id }) => id === identity.nodeId)?.address;
  assert(listen !== undefined, 'the plan lists this member');
  const options = { identity, dataDir, listen, peers, group: 'bench', application };
  const member = engine === 'pbft' ? await startPbft(options) : await startReplica(options);
  // An answered proposal proves that the group works.
  await member.propose(VALUE.subarray(0, 1), TIMEOUT_MS);
  return member;
}

async function load(
  member: StandaloneMember,
  { forMs, inflight, valueBytes }: Load,
): Promise<MemberAnswer> {
  const command = VALUE.subarray(0, valueBytes);
  const latenciesMs: number[] = [];
  const startedMs = performance.now();
  const client = async (): Promise<void> => {
    do {
      const askedMs = performance.now();
      await member.propose(command, TIMEOUT_MS);
      latenciesMs.push(performance.now() - askedMs);
    } while (performance.now() < startedMs + forMs);
  };
  await Promise.all(Array.from({ length: inflight }, client));
  const seconds = (performance.now() - startedMs) / 1000;
  return {
    type: 'loaded',
    operations: latenciesMs.length,
    seconds,
    medianMs: quantile(latenciesMs, 0.5),
  };
}

async function executeOrder(running: StandaloneMember, order: MemberOrder): Promise<MemberAnswer> {
  if (order.type === 'load') return load(running, order);
  const { leader } = await running.status();
  const { operations, bytes } = application;
  const { user, system } = process.cpuUsage();
  return { type: 'counted', operations, bytes, processorUs: user + system, leader };
}

const member = await start(process.argv[3] as Engine, memberPlan());
serveOrders({ type: 'ready' }, (order: MemberOrder) => executeOrder(member, order));
