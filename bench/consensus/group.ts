/** The processes of a Raft or PBFT group. After each load, all must have applied exactly what was asked. */
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { createAuthority, issueNodeIdentity } from '../../src/identity/authority.ts';
import { freePorts } from '../../src/lab/free-ports.ts';
import { assert } from '../../src/util/assert.ts';
import { Child } from '../child.ts';
import { until } from '../until.ts';
import type { LoadFigures, LoadPlan } from './kv/load.ts';
import type { AppliedCount } from './kv/wire.ts';
import type { Engine, Member, MemberPlan } from './member.ts';

const MEMBER = new URL('./member.js', import.meta.url);
const OFTEN = { withinMs: 60_000, everyMs: 10 };

export class Group {
  readonly #plans = new Map<string, MemberPlan>();
  readonly #living = new Map<string, Child<Member>>();
  readonly #grpcPorts = new Map<string, number>();
  /** The totals of all requested operations, which every member must have applied. */
  #asked: AppliedCount = { revision: 0, valueBytes: 0, operationSum: 0 };

  async start(engine: Engine, directory: string, count: number): Promise<void> {
    const authority = await createAuthority();
    // Two digits each, so that the names sort as the numbers do.
    const members = (await freePorts(count)).map((port, index) => ({
      id: `member-${index + 10}`,
      address: { host: '127.0.0.1', port },
    }));
    for (const { id, address: listen } of members) {
      const identity = await issueNodeIdentity(authority, id);
      const peers = members.filter((peer) => peer.id !== id);
      this.#plans.set(id, { engine, identity, peers, listen, dataDir: join(directory, id) });
    }
    await Promise.all(members.map(({ id }) => this.startMember(id)));
    await this.leader();
  }

  /** The members that have not been killed. */
  get ids(): readonly string[] {
    return [...this.#living.keys()].sort();
  }

  /** Also restarts a killed member on its data directory. */
  async startMember(id: string): Promise<void> {
    this.#living.set(id, new Child(MEMBER, this.#plans.get(id)));
    this.#grpcPorts.set(id, await this.member(id).call('serveGrpc'));
  }

  member(id: string): Child<Member> {
    const member = this.#living.get(id);
    assert(member !== undefined, `${id} is running`);
    return member;
  }

  /** Sends SIGKILL at once, and resolves when the member has exited. */
  kill(id: string): Promise<void> {
    const member = this.member(id);
    this.#living.delete(id);
    return member.kill();
  }

  /** The member that all living members, itself included, take for the leader. */
  leader(): Promise<string> {
    const agreed = async (): Promise<string | undefined> => {
      const statuses = await Promise.all(this.ids.map((id) => this.member(id).call('status')));
      const leads = (id: string): boolean => statuses.every(({ leader }) => leader === id);
      return statuses.find(({ self, role }) => role === 'leader' && leads(self))?.self;
    };
    return until(agreed, 'a leader that all members know', OFTEN);
  }

  async leaderAddress(): Promise<string> {
    return `127.0.0.1:${this.#grpcPorts.get(await this.leader())}`;
  }

  /** Has `run` put values, whose operations go on where the last load's ended. */
  async load(
    shape: Omit<LoadPlan, 'first'>,
    run: (plan: LoadPlan) => Promise<LoadFigures>,
  ): Promise<LoadFigures> {
    const figures = await run({ ...shape, first: this.#asked.revision + 1 });
    this.#count(figures.operations, shape.valueBytes);
    await this.settled();
    return figures;
  }

  /** Runs the load inside a member's own process. */
  loadIn(id: string, shape: Omit<LoadPlan, 'first'>): Promise<LoadFigures> {
    return this.load(shape, (plan) => this.member(id).call('load', plan));
  }

  /** Proposes a command at every living member, and returns when the first of them was applied. */
  async probe(valueBytes: number): Promise<number> {
    const first = this.#asked.revision + 1;
    const moments = await Promise.all(
      this.ids.map((id, index) => this.member(id).call('probe', first + index, valueBytes)),
    );
    this.#count(moments.length, valueBytes);
    return Math.min(...moments);
  }

  /** Returns when every living member has applied the requested operations. Fails on any difference. */
  async settled(): Promise<void> {
    const { revision } = this.#asked;
    for (const [id, member] of this.#living) {
      const caughtUp = async (): Promise<AppliedCount | false> => {
        const count = await member.call('count');
        return count.revision >= revision && count;
      };
      const count = await until(caughtUp, `${id} applies ${revision} operations`, OFTEN);
      assert(
        isDeepStrictEqual(count, this.#asked),
        `${id} applied ${JSON.stringify(count)}, asked were ${JSON.stringify(this.#asked)}`,
      );
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.ids.map((id) => this.kill(id)));
  }

  #count(operations: number, valueBytes: number): void {
    const revision = this.#asked.revision + operations;
    this.#asked = {
      revision,
      valueBytes: this.#asked.valueBytes + operations * valueBytes,
      operationSum: (revision * (revision + 1)) / 2,
    };
  }
}
