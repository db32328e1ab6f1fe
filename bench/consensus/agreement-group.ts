/** A group of member processes, as a benchmark drives it. */
import { type ChildProcess, fork } from 'node:child_process';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { freePorts } from '../../src/cli/demo/free-ports.ts';
import { createAuthority, issueNode } from '../../src/identity/authority.ts';
import { assert } from '../../src/util/assert.ts';
import type { Engine, Load, MemberAnswer, MemberOrder } from './agreement-member.ts';

const PROGRAM = fileURLToPath(new URL('agreement-member.js', import.meta.url));
const APPLIED_WITHIN_MS = 60_000;

export interface Loaded {
  readonly operationsPerSec: number;
  readonly medianMs: number;
  /** The processor time of all members together, per operation. */
  readonly processorUs: number;
}

type Counted = Extract<MemberAnswer, { readonly type: 'counted' }>;

export class AgreementGroup {
  readonly #members: Map<string, ChildProcess>;
  /** Every member proposes one at its start. */
  #operations: number;
  #bytes: number;
  #stopped: ChildProcess | null = null;

  private constructor(members: Map<string, ChildProcess>) {
    this.#members = members;
    this.#operations = members.size;
    this.#bytes = members.size;
  }

  static async start(engine: Engine, folder: string, count: number): Promise<AgreementGroup> {
    const authority = await createAuthority();
    const ports = await freePorts(count);
    const names = Array.from({ length: count }, (_, at) => `member-${at}`);
    const addresses = names.map((id, at) => {
      return { id, address: { host: '127.0.0.1', port: ports[at] ?? 0 } };
    });
    const group = new AgreementGroup(new Map(names.map((name) => [name, fork(PROGRAM)])));
    try {
      await Promise.all(
        addresses.map(async ({ id, address }) =>
          group.#ask(id, {
            type: 'start',
            engine,
            identity: await issueNode(authority, id),
            listen: address,
            peers: addresses.filter((peer) => peer.id !== id),
            dataDir: join(folder, id),
          }),
        ),
      );
      return group;
    } catch (error) {
      group.stop();
      throw error;
    }
  }

  /** Asked of a member that does not lead. Afterwards all that live must have run all of it. */
  async load(load: Load): Promise<Loaded> {
    const before = await this.#countAll();
    const loaded = await this.#ask(this.#backups(before)[0] ?? '', { type: 'load', ...load });
    assert(loaded.type === 'loaded', 'a load is answered with its figures');
    const { operations, seconds, medianMs } = loaded;
    this.#operations += operations;
    this.#bytes += operations * load.valueBytes;
    const usedUs = (all: readonly Counted[]): number =>
      all.reduce((sum, each) => sum + each.processorUs, 0);
    const processorUs = (usedUs(await this.#countAll()) - usedUs(before)) / operations;
    return { operationsPerSec: operations / seconds, medianMs, processorUs };
  }

  /** The killed members stay silent, as faulty backups may. */
  async killBackups(count: number): Promise<void> {
    for (const name of this.#backups(await this.#countAll()).slice(-count)) this.#kill(name);
  }

  /** Milliseconds from a request to its answer, when the leader has just been stopped. The leader goes on afterwards. */
  async outlastLeader(): Promise<number> {
    const name = (await this.#countAll()).find(({ leader }) => leader !== null)?.leader ?? '';
    const leader = this.#members.get(name);
    assert(leader !== undefined, 'a group that works has a leader');
    this.#members.delete(name);
    this.#stopped = leader;
    leader.kill('SIGSTOP');
    const { medianMs } = await this.load({ forMs: 0, inflight: 1, valueBytes: 1 });
    leader.kill('SIGCONT');
    this.#members.set(name, leader);
    return medianMs;
  }

  stop(): void {
    this.#stopped?.kill('SIGKILL');
    for (const name of this.#members.keys()) this.#kill(name);
  }

  #kill(name: string): void {
    this.#members.get(name)?.kill('SIGKILL');
    this.#members.delete(name);
  }

  #backups(counts: readonly Counted[]): readonly string[] {
    return [...this.#members.keys()].filter((name) =>
      counts.every(({ leader }) => leader !== name),
    );
  }

  #countAll(): Promise<readonly Counted[]> {
    return Promise.all([...this.#members.keys()].map((name) => this.#hasAll(name)));
  }

  async #hasAll(name: string): Promise<Counted> {
    const untilMs = performance.now() + APPLIED_WITHIN_MS;
    for (;;) {
      const counted = await this.#ask(name, { type: 'count' });
      assert(counted.type === 'counted', 'a count is answered with one');
      const { operations, bytes } = counted;
      if (operations === this.#operations && bytes === this.#bytes) return counted;
      assert(
        performance.now() < untilMs,
        `${name} ran ${operations} operations, asked were ${this.#operations}`,
      );
      await delay(10);
    }
  }

  #ask(name: string, order: MemberOrder): Promise<MemberAnswer> {
    const member = this.#members.get(name);
    assert(member !== undefined, `${name} lives`);
    return new Promise((resolve, reject) => {
      const died = (code: number | null): void => reject(new Error(`a member died (${code})`));
      member.once('exit', died);
      member.once('message', (answer: MemberAnswer) => {
        member.off('exit', died);
        resolve(answer);
      });
      member.send(order);
    });
  }
}
