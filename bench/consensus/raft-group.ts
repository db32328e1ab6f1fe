import type { ReplicaStatus } from '../../src/actors/consensus/messages.ts';
import type { ReadGuarantee } from '../../src/protocols/raft/types.ts';
import { assert } from '../../src/util/assert.ts';
import { until } from '../until.ts';
import type { LoadFigures, LoadPlan } from './kv/load.ts';
import type { AppliedCount } from './kv/store.ts';
import { MemberProcesses } from './member-processes.ts';
import type { MemberAnswer, MemberOrder } from './raft-member.ts';

const MEMBER = new URL('./raft-member.js', import.meta.url);
const WITHIN_MS = 30_000;

type Members = MemberProcesses<MemberOrder, MemberAnswer>;

export class RaftGroup {
  readonly #members: Members;
  readonly #grpcPorts = new Map<string, number>();
  /** The totals of all requested operations, which every member must have applied. */
  #asked: AppliedCount = { revision: 0, valueBytes: 0, operationSum: 0 };
  #next = 1;

  private constructor(members: Members) {
    this.#members = members;
  }

  static async start(directory: string, count: number): Promise<RaftGroup> {
    const group = new RaftGroup(await MemberProcesses.prepare(MEMBER, directory, count));
    try {
      await Promise.all(group.ids.map((id) => group.startMember(id)));
      await group.leader();
      return group;
    } catch (error) {
      group.stop();
      throw error;
    }
  }

  get ids(): readonly string[] {
    return this.#members.ids;
  }

  async startMember(id: string): Promise<void> {
    this.#grpcPorts.set(id, (await this.#members.start(id)).grpcPort);
  }

  /** Sends SIGKILL at once, and resolves when the member has exited. */
  kill(id: string): Promise<void> {
    return this.#members.kill(id);
  }

  /** The member that all living members, itself included, take for the leader. */
  leader(): Promise<string> {
    const agreed = async (): Promise<string | undefined> => {
      const statuses = await Promise.all(this.#members.alive.map((id) => this.status(id)));
      const leads = (id: string): boolean => statuses.every(({ leader }) => leader === id);
      return statuses.find(({ self, role }) => role === 'leader' && leads(self))?.self;
    };
    return until(agreed, 'a leader that all members know', { withinMs: WITHIN_MS, everyMs: 10 });
  }

  async status(id: string): Promise<ReplicaStatus> {
    return (await this.#members.ask(id, { type: 'status' }, 'status')).status;
  }

  addressOf(id: string): string {
    return `127.0.0.1:${this.#grpcPorts.get(id)}`;
  }

  /** The plan of the next load, whose operations go on where the last one's ended. */
  plan(inflight: number, seconds: number, valueBytes: number): LoadPlan {
    return { inflight, seconds, valueBytes, first: this.#next };
  }

  /** Runs the load inside the leader's own process. */
  async load(leader: string, plan: LoadPlan): Promise<LoadFigures> {
    const { figures } = await this.#members.ask(leader, { type: 'load', plan }, 'figures');
    await this.applied(plan, figures.operations);
    return figures;
  }

  async reads(id: string, plan: LoadPlan, guarantee: ReadGuarantee): Promise<LoadFigures> {
    return (await this.#members.ask(id, { type: 'reads', plan, guarantee }, 'figures')).figures;
  }

  /** Proposes a command at every running member, and returns when the first of them was applied. */
  async probe(valueBytes: number): Promise<number> {
    const first = this.#next;
    const probes = this.#members.alive.map(async (id, index) => {
      const order = { type: 'probe', operation: first + index, valueBytes } as const;
      return (await this.#members.ask(id, order, 'probed')).atMs;
    });
    const moments = await Promise.all(probes);
    this.#count(first, moments.length, valueBytes);
    return Math.min(...moments);
  }

  async transfer(from: string, to: string): Promise<number> {
    return (await this.#members.ask(from, { type: 'transfer', to }, 'transferred')).tookMs;
  }

  /** Returns when every living member has applied the requested operations. Fails on any difference. */
  async applied({ first, valueBytes }: LoadPlan, operations: number): Promise<void> {
    this.#count(first, operations, valueBytes);
    await this.settled();
  }

  async settled(): Promise<void> {
    const { revision } = this.#asked;
    for (const id of this.#members.alive) {
      const caughtUp = async (): Promise<AppliedCount | false> => {
        const { count } = await this.#members.ask(id, { type: 'count' }, 'count');
        return count.revision >= revision && count;
      };
      const count = await until(caughtUp, `${id} applies ${revision} operations`, {
        withinMs: WITHIN_MS,
        everyMs: 5,
      });
      assert(
        JSON.stringify(count) === JSON.stringify(this.#asked),
        `${id} applied ${JSON.stringify(count)}, asked were ${JSON.stringify(this.#asked)}`,
      );
    }
  }

  stop(): void {
    this.#members.stop();
  }

  #count(first: number, operations: number, valueBytes: number): void {
    const sum = (operations * (2 * first + operations - 1)) / 2;
    this.#next = first + operations;
    this.#asked = {
      revision: this.#asked.revision + operations,
      valueBytes: this.#asked.valueBytes + operations * valueBytes,
      operationSum: this.#asked.operationSum + sum,
    };
  }
}
