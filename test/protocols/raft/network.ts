/**
 * A small network of cores in virtual time. Latency, loss, crashes and client requests are random
 * choices. Once those run out, no more faults occur and the cluster must make progress.
 */
import { membersOf } from '../../../src/protocols/raft/configuration/configuration.ts';
import type { Message } from '../../../src/protocols/raft/data.ts';
import { founder, joiner } from '../../../src/protocols/raft/fresh.ts';
import type {
  ConfigurationChange,
  Effect,
  Input,
  RaftLimits,
  RaftTiming,
  Timed,
} from '../../../src/protocols/raft/types.ts';
import { chaos } from './chaos.ts';
import { Checkers } from './checkers.ts';
import { Choices, type Schedule } from './choices.ts';
import { digestOf, type Mutation, TestHost } from './test-host.ts';

export interface NetworkOptions {
  readonly voters: number;
  readonly joiners: number;
  readonly schedule?: Schedule;
  readonly mutate?: Mutation;
  readonly limits?: Partial<RaftLimits>;
  readonly timing?: Partial<RaftTiming>;
  /** Maps true time to a host's local clock. */
  readonly clock?: (id: number, timeUs: number) => number;
}

interface Event {
  readonly atUs: number;
  readonly run: () => void;
}

const SMALL: Partial<RaftLimits> = {
  messageBytes: 200,
  inflightMessages: 3,
  inflightBytes: 400,
  uncommittedBytes: 600,
  applyingBytes: 300,
  waitingReads: 8,
  snapshotChunkBytes: 16,
  snapshotEveryEntries: 8,
  snapshotEveryBytes: 600,
  keptTailEntries: 2,
  keptTailBytes: 200,
  logBytes: 4000,
};

export class Network {
  readonly hosts: Map<number, TestHost> = new Map();
  readonly checkers: Checkers = new Checkers();
  readonly seen: Map<string, number> = new Map();
  readonly #choices: Choices;
  readonly #clock: (id: number, timeUs: number) => number;
  /** By time, then in the order of scheduling. */
  readonly #events: Event[] = [];
  timeUs = 1_000_000;
  #isKind = false;
  readonly cut: Set<string> = new Set();
  /** Hosts whose disk completes no writes. */
  readonly stalled: Set<number> = new Set();
  readonly carried: Message[] = [];
  #requestId = 0;
  /** Highest index that some client was told about. */
  acknowledgedIndex = 0;
  readonly #proposals = new Map<number, Record<'host' | 'bootCount' | 'index' | 'term', number>>();
  readonly #reads: Map<number, number> = new Map();
  readonly answers: Effect[] = [];

  constructor(options: NetworkOptions) {
    this.#choices = new Choices(options.schedule ?? { seed: 0, length: 0 });
    this.#clock = options.clock ?? ((_, timeUs) => timeUs);
    const voters = Array.from({ length: options.voters }, (_, at) => at + 1);
    const joiners = Array.from({ length: options.joiners }, (_, at) => options.voters + at + 1);
    for (const id of [...voters, ...joiners]) {
      const host = new TestHost({
        id,
        initial: voters.includes(id) ? founder(voters) : joiner(),
        limits: { ...SMALL, ...options.limits },
        timing: options.timing ?? {},
        mutate: options.mutate ?? ((raft) => raft),
      });
      this.hosts.set(id, host);
      this.boot(id);
    }
  }

  host(id: number): TestHost {
    const host = this.hosts.get(id);
    if (host === undefined) throw new Error(`no host ${id}`);
    return host;
  }

  get leader(): TestHost | null {
    let best: TestHost | null = null;
    let term = -1;
    for (const host of this.hosts.values()) {
      const status = host.raft?.status();
      if (status?.role === 'leader' && status.term > term) {
        best = host;
        term = status.term;
      }
    }
    return best;
  }

  boot(id: number): void {
    const host = this.host(id);
    host.boot();
    this.checkers.newBoot(id);
    this.input(id, { type: 'start' });
  }

  crash(id: number): void {
    const host = this.host(id);
    const survivors = this.#choices.byte() % (host.disk.queue.length + 1);
    host.crash(survivors);
  }

  /** Runs events for `durationUs`, or until `done` returns true. */
  run(durationUs: number, done: () => boolean = () => false): boolean {
    const endUs = this.timeUs + durationUs;
    for (;;) {
      if (done()) return true;
      const [next] = this.#events;
      if (next === undefined || next.atUs > endUs) {
        this.timeUs = Math.max(this.timeUs, endUs);
        return done();
      }
      this.#events.shift();
      this.timeUs = next.atUs;
      next.run();
      if (!this.#isKind && !this.#choices.isExhausted) chaos(this, this.#choices);
    }
  }

  /** Runs until the choices are used up, then heals all faults. */
  runChaos(): void {
    this.run(600_000_000, () => this.#choices.isExhausted);
    this.heal();
  }

  /** Whether the healed cluster commits a new command and replicates it to every member. */
  makesProgress(withinUs: number): boolean {
    const wanted = this.checkers.highestCommitted + 1;
    const ask = (): void => {
      if (this.acknowledgedIndex >= wanted) return;
      const { leader } = this;
      if (leader !== null) this.propose(leader.id, Uint8Array.of(1));
      this.later(500_000, ask);
    };
    ask();
    return this.run(withinUs, () => {
      if (this.acknowledgedIndex < wanted) return false;
      const configuration = this.leader?.raft?.status().configuration;
      if (configuration === undefined) return false;
      return membersOf(configuration).every((id) => this.host(id).machine.index >= wanted);
    });
  }

  heal(): void {
    this.#isKind = true;
    this.cut.clear();
    for (const host of this.hosts.values()) if (host.raft === null) this.boot(host.id);
  }

  input(id: number, input: Input): void {
    const host = this.host(id);
    if (host.raft === null) return;
    const nowUs = this.#clock(id, this.timeUs);
    const effects = host.raft.step({ ...input, nowUs } as Timed<Input>);
    for (const effect of effects) this.#perform(host, effect);
    const { commitIndex, role, configuration, term } = host.raft.status();
    const isAdvance = this.checkers.committed(host, commitIndex);
    if (isAdvance && role === 'leader' && host.termAt(commitIndex) === term) {
      this.checkers.survives(id, configuration, commitIndex, (member) =>
        this.host(member).disk.holds(commitIndex, term),
      );
    }
  }

  propose(id: number, data: Uint8Array): number {
    this.#requestId += 1;
    const requestId = this.#requestId;
    this.input(id, { type: 'propose', commands: [{ requestId, data }] });
    return requestId;
  }

  read(id: number, guarantee: 'linearizable' | 'stale' | { maxDriftPpm: number }): number {
    this.#requestId += 1;
    const requestId = this.#requestId;
    if (guarantee !== 'stale') this.#reads.set(requestId, this.acknowledgedIndex);
    this.input(id, {
      type: 'read',
      requestId,
      guarantee:
        typeof guarantee === 'string' ? { kind: guarantee } : { kind: 'lease', ...guarantee },
    });
    return requestId;
  }

  change(id: number, changes: readonly ConfigurationChange[], joint: boolean): void {
    this.#requestId += 1;
    this.input(id, {
      type: 'changeConfiguration',
      requestId: this.#requestId,
      mode: joint ? 'enterJoint' : 'simple',
      changes,
      autoLeave: true,
    });
  }

  later(delayUs: number, run: () => void): void {
    const atUs = this.timeUs + delayUs;
    const before = this.#events.findLastIndex((event) => event.atUs <= atUs);
    this.#events.splice(before + 1, 0, { atUs, run });
  }

  /** A crash of the host cancels `run`. */
  #laterOn(host: TestHost, delayUs: number, run: () => void): void {
    const { bootCount } = host;
    this.later(delayUs, () => {
      if (host.raft !== null && host.bootCount === bootCount) run();
    });
  }

  #perform(host: TestHost, effect: Effect): void {
    const { id, bootCount } = host;
    this.seen.set(effect.type, (this.seen.get(effect.type) ?? 0) + 1);
    switch (effect.type) {
      case 'persist':
        host.write(effect.entries, effect.snapshot, (entry, previous) =>
          this.checkers.wrote(id, entry, previous),
        );
        host.disk.queue.push(effect);
        return this.#laterOn(host, this.#diskDelayUs(), () => this.#sync(host));
      case 'persistSnapshotChunk':
        host.disk.queue.push(effect);
        return this.#laterOn(host, this.#diskDelayUs(), () => this.#sync(host));
      case 'send':
        if (effect.after === null) this.#carry(effect.message);
        else host.held.push(effect);
        return;
      case 'apply':
      case 'restore':
      case 'takeSnapshot':
        host.machineQueue.push(effect);
        return this.#laterOn(host, this.#delayUs(), () => this.#machine(host));
      case 'compact':
        host.disk.later(effect);
        host.compacted(effect.throughIndex);
        return;
      case 'discardSnapshot':
        return host.disk.later(effect);
      case 'readSnapshot': {
        const { to, snapshot, offset, lengthBytes } = effect;
        const { index, digest } = snapshot;
        const data = host.disk.read(snapshot)?.slice(offset, offset + lengthBytes) ?? null;
        const input = { type: 'snapshotRead', to, index, digest, offset, data } as const;
        return this.#laterOn(host, this.#delayUs(), () => this.input(id, input));
      }
      case 'verifySnapshot': {
        const { digest } = effect.snapshot;
        const data = host.disk.received(effect.snapshot);
        const ok = data !== null && digestOf(data) === digest;
        return this.#laterOn(host, this.#delayUs(), () =>
          this.input(id, { type: 'snapshotVerified', digest, ok }),
        );
      }
      case 'setTimer':
        return this.#setTimer(host, effect.id, effect.atUs);
      case 'cancelTimer':
        host.timers.delete(effect.id);
        return;
      case 'proposed': {
        const { requestId, index, term } = effect;
        this.#proposals.set(requestId, { host: id, bootCount, index, term });
        this.answers.push(effect);
        return;
      }
      case 'readReady': {
        const floor = this.#reads.get(effect.requestId);
        if (floor !== undefined) this.checkers.readAnswered(id, floor, effect.index);
        if (host.machine.index < effect.index) throw new Error('read before it was applied');
        this.answers.push(effect);
        return;
      }
      case 'roleChanged':
        if (effect.role === 'leader') this.checkers.elected(host, effect.term);
        this.answers.push(effect);
        return;
      default:
        this.answers.push(effect);
        return;
    }
  }

  #sync(host: TestHost): void {
    if (this.stalled.has(host.id)) return this.#laterOn(host, 10_000, () => this.#sync(host));
    const token = host.disk.syncNext();
    if (token === null) return;
    const isFree = (after: number | null) => after !== null && after <= token;
    const free = host.held.filter(({ after }) => isFree(after));
    host.held = host.held.filter(({ after }) => !isFree(after));
    for (const { message } of free) this.#carry(message);
    this.input(host.id, { type: 'persisted', token });
  }

  #machine(host: TestHost): void {
    const work = host.machineQueue.shift();
    if (work?.type === 'restore') {
      host.restore(work.snapshot);
      this.input(host.id, { type: 'applied', index: work.snapshot.index });
    }
    if (work?.type === 'takeSnapshot') {
      const data = host.encode();
      const { index, term, configuration } = work;
      const [sizeBytes, digest] = [data.length, digestOf(data)];
      host.disk.keep({ index, term, configuration, sizeBytes, digest }, data);
      this.input(host.id, { type: 'snapshotTaken', index, sizeBytes, digest });
    }
    if (work?.type === 'apply') {
      for (const entry of work.entries) {
        this.checkers.applied(host.id, entry);
        host.apply(entry);
        this.#acknowledge(host, entry.index, entry.term);
      }
      this.input(host.id, { type: 'applied', index: host.machine.index });
    }
  }

  /** A client is acknowledged once the host that accepted its command has applied it. */
  #acknowledge(host: TestHost, index: number, term: number): void {
    for (const [requestId, proposal] of this.#proposals) {
      if (proposal.host !== host.id || proposal.bootCount !== host.bootCount) continue;
      if (proposal.index !== index) continue;
      if (proposal.term === term) this.acknowledgedIndex = Math.max(this.acknowledgedIndex, index);
      this.#proposals.delete(requestId);
    }
  }

  #setTimer(host: TestHost, id: 'election' | 'heartbeat', atUs: number): void {
    const { bootCount } = host;
    host.timers.set(id, atUs);
    const fire = (): void => {
      if (!host.raft || host.bootCount !== bootCount || host.timers.get(id) !== atUs) return;
      const leftUs = atUs - this.#clock(host.id, this.timeUs);
      if (leftUs > 0) {
        this.later(leftUs, fire);
        return;
      }
      host.timers.delete(id);
      this.input(host.id, { type: 'timer', id });
    };
    this.later(Math.max(0, atUs - this.#clock(host.id, this.timeUs)), fire);
  }

  /** Cuts both directions between `id` and every other host. */
  isolate(id: number): void {
    for (const other of this.hosts.keys()) {
      if (other !== id) this.cut.add(`${id}>${other}`).add(`${other}>${id}`);
    }
  }

  #carry(message: Message): void {
    const isForecast =
      message.type === 'preVoteRequest' || (message.type === 'preVoteReply' && message.granted);
    this.checkers.spoke(
      message,
      isForecast ? message.term : this.host(message.from).disk.durableHardState.term,
    );
    if (this.#choices.isExhausted) this.carried.push(message);
    this.seen.set(message.type, (this.seen.get(message.type) ?? 0) + 1);
    const fate = this.#isKind ? 0 : this.#choices.byte();
    if (fate >= 235) this.#arrive(message, 20_000 + (fate - 235) * 3_000);
    if (fate >= 215 && fate < 235) return;
    const delayUs = fate < 180 ? 500 + (fate % 8) * 200 : (fate % 40) * 4_000;
    this.#arrive(message, delayUs);
  }

  #arrive(message: Message, delayUs: number): void {
    this.later(delayUs, () => {
      const { from, to } = message;
      if (this.cut.has(`${from}>${to}`) || !this.hosts.has(to)) return;
      this.input(to, { type: 'message', message });
    });
  }

  #delayUs(): number {
    return this.#isKind ? 100 : 100 + (this.#choices.byte() % 16) * 300;
  }

  #diskDelayUs(): number {
    const byte = this.#isKind ? 0 : this.#choices.byte();
    if (byte > 250) return 400_000;
    return byte < 200 ? 300 + (byte % 8) * 200 : (byte - 200) * 1_000;
  }
}
