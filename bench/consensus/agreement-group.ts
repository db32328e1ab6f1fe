import { until } from '../until.ts';
import type { Engine, Load, MemberAnswer, MemberOrder } from './agreement-member.ts';
import { MemberProcesses } from './member-processes.ts';

const MEMBER = new URL('./agreement-member.js', import.meta.url);
const APPLIED_WITHIN_MS = 60_000;

export interface LoadResult {
  readonly operationsPerSec: number;
  readonly medianMs: number;
  /** The processor time of all members together, per operation. */
  readonly processorUs: number;
}

type Members = MemberProcesses<MemberOrder, MemberAnswer>;
type CountAnswer = Extract<MemberAnswer, { readonly type: 'counted' }>;

export class AgreementGroup {
  readonly #members: Members;
  /** The operations proposed so far. Every member proposes one when it starts. */
  #operations: number;
  #bytes: number;
  /** The leader while it is stopped with SIGSTOP. */
  #stopped: string | null = null;

  private constructor(members: Members) {
    this.#members = members;
    this.#operations = members.ids.length;
    this.#bytes = members.ids.length;
  }

  static async start(engine: Engine, directory: string, count: number): Promise<AgreementGroup> {
    const members: Members = await MemberProcesses.prepare(MEMBER, directory, count, [engine]);
    const group = new AgreementGroup(members);
    try {
      await Promise.all(members.ids.map((id) => members.start(id)));
      return group;
    } catch (error) {
      group.stop();
      throw error;
    }
  }

  /** Sends the load through a backup, then checks that every running member executed all of it. */
  async load(load: Load): Promise<LoadResult> {
    const before = await this.#countAll();
    const [backup = ''] = this.#backups(before);
    const loaded = await this.#members.ask(backup, { type: 'load', ...load }, 'loaded');
    const { operations, seconds, medianMs } = loaded;
    this.#operations += operations;
    this.#bytes += operations * load.valueBytes;
    const usedUs = (all: readonly CountAnswer[]): number =>
      all.reduce((sum, each) => sum + each.processorUs, 0);
    const processorUs = (usedUs(await this.#countAll()) - usedUs(before)) / operations;
    return { operationsPerSec: operations / seconds, medianMs, processorUs };
  }

  /** The killed members stay silent, as faulty backups may. */
  async killBackups(count: number): Promise<void> {
    for (const name of this.#backups(await this.#countAll()).slice(-count))
      await this.#members.kill(name);
  }

  /** Milliseconds from a request to its answer, when the leader has just been stopped. The leader goes on afterwards. */
  async outlastLeader(): Promise<number> {
    const name = (await this.#countAll()).find(({ leader }) => leader !== null)?.leader ?? '';
    this.#stopped = name;
    this.#members.signal(name, 'SIGSTOP');
    const { medianMs } = await this.load({ forMs: 0, inflight: 1, valueBytes: 1 });
    this.#members.signal(name, 'SIGCONT');
    this.#stopped = null;
    return medianMs;
  }

  stop(): void {
    this.#members.stop();
  }

  #running(): readonly string[] {
    return this.#members.alive.filter((name) => name !== this.#stopped);
  }

  #backups(counts: readonly CountAnswer[]): readonly string[] {
    return this.#running().filter((name) => counts.every(({ leader }) => leader !== name));
  }

  #countAll(): Promise<readonly CountAnswer[]> {
    return Promise.all(this.#running().map((name) => this.#hasAll(name)));
  }

  #hasAll(name: string): Promise<CountAnswer> {
    const caughtUp = async (): Promise<CountAnswer | false> => {
      const counted = await this.#members.ask(name, { type: 'count' }, 'counted');
      return counted.operations === this.#operations && counted.bytes === this.#bytes && counted;
    };
    return until(caughtUp, `${name} executes exactly ${this.#operations} operations`, {
      withinMs: APPLIED_WITHIN_MS,
      everyMs: 10,
    });
  }
}
