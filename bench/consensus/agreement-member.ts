/** One member of a group as a process of its own, ordered by PBFT or by Raft: real links, its log on a disk. */

import { startPbft } from '../../src/actors/pbft/start.ts';
import { startReplica } from '../../src/actors/raft/start.ts';
import type { NodeIdentity } from '../../src/identity/authority.ts';
import type { HostPort } from '../../src/ports/transport.ts';
import { quantile } from '../statistics.ts';

export type Engine = 'pbft' | 'raft';

export interface MemberPlan {
  readonly engine: Engine;
  readonly identity: NodeIdentity;
  readonly peers: readonly { readonly id: string; readonly address: HostPort }[];
  readonly listen: HostPort;
  readonly dataDir: string;
}

export type MemberOrder =
  | ({ readonly type: 'start' } & MemberPlan)
  | {
      readonly type: 'load';
      readonly operations: number;
      readonly inflight: number;
      readonly valueBytes: number;
    }
  | { readonly type: 'count' };

export type MemberAnswer =
  | { readonly type: 'started' }
  | { readonly type: 'loaded'; readonly seconds: number; readonly medianMs: number }
  | { readonly type: 'counted'; readonly operations: number; readonly bytes: number };

const PATIENCE_MS = 60_000;

/** Counts what it was given, so that nobody can say that it ran what it did not. */
class Counter {
  operations = 0;
  bytes = 0;

  execute(command: Uint8Array): Uint8Array {
    this.operations += 1;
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
let propose: ((command: Uint8Array) => Promise<unknown>) | null = null;

async function start({ engine, ...plan }: MemberPlan): Promise<void> {
  const options = { ...plan, group: 'bench', application };
  const member = engine === 'pbft' ? await startPbft(options) : await startReplica(options);
  propose = (command) => member.propose(command, PATIENCE_MS);
  // Whoever has this answer is in a group that works.
  await propose(new Uint8Array(1));
}

async function load(order: MemberOrder & { type: 'load' }): Promise<MemberAnswer> {
  const { operations, inflight, valueBytes } = order;
  const command = new Uint8Array(valueBytes).fill(1);
  const latenciesMs: number[] = [];
  const startedMs = performance.now();
  let begun = 0;
  const client = async (): Promise<void> => {
    while (begun < operations) {
      begun += 1;
      const askedMs = performance.now();
      await propose?.(command);
      latenciesMs.push(performance.now() - askedMs);
    }
  };
  await Promise.all(Array.from({ length: inflight }, client));
  const seconds = (performance.now() - startedMs) / 1000;
  return { type: 'loaded', seconds, medianMs: quantile(latenciesMs, 0.5) };
}

async function obey(order: MemberOrder): Promise<MemberAnswer> {
  if (order.type === 'load') return load(order);
  if (order.type === 'start') {
    await start(order);
    return { type: 'started' };
  }
  const { operations, bytes } = application;
  return { type: 'counted', operations, bytes };
}

process.on('message', (order: MemberOrder) => {
  obey(order).then(
    (answer) => process.send?.(answer),
    (error: unknown) => {
      process.stderr.write(`${String(error)}\n`);
      process.exit(1);
    },
  );
});
