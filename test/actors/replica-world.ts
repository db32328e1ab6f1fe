/** Replica actors on simulated hosts: every message travels as bytes, every write waits for a disk. */
import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { dwcp } from '#wire';
import { digestOf } from '../../sim/agents/group.ts';
import { calmPlan, World } from '../../sim/index.ts';
import { RaftStore } from '../../sim/raft/store.ts';
import type { SimHost } from '../../sim/world/world.ts';
import type { ReplicaStatus } from '../../src/actors/consensus/messages.ts';
import type { ActorRef } from '../../src/actors/host/system.ts';
import type { ReplicaMessage } from '../../src/actors/raft/messages.ts';
import type { ReplicaOptions } from '../../src/actors/raft/options.ts';
import { spawnReplica } from '../../src/actors/raft/replica.ts';
import type { Application } from '../../src/protocols/consensus/application.ts';
import { founder } from '../../src/protocols/raft/fresh.ts';
import type { OpenedRaftLog } from '../../src/protocols/raft/log-storage.ts';
import { openRaftLog } from '../../src/storage/raft-log/open.ts';
import type { Outcome } from '../../src/util/errors.ts';
import { MemoryRaftLog } from './memory-raft-log.ts';

export const GROUP = 'owners';
export const SECOND_US: number = 1_000_000;
const FILE = 'raft-log';

export function sha256(data: Uint8Array): string {
  return createHash('sha256').update(data).digest('hex');
}

/**
 * Records every command in order. It replies with the number of commands and the command itself.
 */
export class Recorder implements Application {
  commands: string[] = [];

  execute(command: Uint8Array): Uint8Array {
    const text = new TextDecoder().decode(command);
    this.commands.push(text);
    return new TextEncoder().encode(`${this.commands.length} ${text}`);
  }
  encode(): Uint8Array {
    return new TextEncoder().encode(this.commands.join('\n'));
  }
  restore(bytes: Uint8Array): void {
    const text = new TextDecoder().decode(bytes);
    this.commands = text === '' ? [] : text.split('\n');
  }
}

/** One run of a replica, from its start until it crashes or stops. */
export interface Boot {
  readonly ref: ActorRef<ReplicaMessage>;
  readonly application: Recorder;
  readonly reports: string[];
  readonly statuses: ReplicaStatus[];
  appliedIndex: number;
}

type Overrides = Partial<Pick<ReplicaOptions, 'limits' | 'proposals' | 'timing'>>;

/** `memory` stores records atomically. `durable` writes the real log format to a simulated disk. */
export type LogKind = 'memory' | 'durable';

interface WorldOptions extends Overrides {
  readonly log?: LogKind;
  readonly seed?: number;
}

export class ReplicaWorld {
  readonly world: World;
  readonly names: readonly string[];
  readonly boots: Map<string, Boot> = new Map();
  /** Lets a test inspect, change or drop (by returning null) a frame in transit. */
  onFrame: (from: string, to: string, frame: Uint8Array) => Uint8Array | null = (_f, _t, frame) =>
    frame;
  readonly #stores = new Map<string, RaftStore>();
  readonly #overrides: Overrides;
  readonly #log: LogKind;

  constructor(hosts: number, { log = 'memory', seed = 7, ...overrides }: WorldOptions = {}) {
    this.names = Array.from({ length: hosts }, (_, index) => `host-${index}`);
    this.world = new World({ seed, plan: calmPlan, hosts: this.names, clients: [] });
    this.#overrides = overrides;
    this.#log = log;
    for (const name of this.names) this.boot(name);
    this.await('all run', () => this.boots.size === hosts);
  }

  host(name: string): SimHost {
    return this.world.hostNamed(name);
  }

  bootOf(name: string): Boot {
    const boot = this.boots.get(name);
    assert.ok(boot, `${name} runs`);
    return boot;
  }

  boot(name: string): void {
    const host = this.host(name);
    const initialState = founder(this.names.map((_, index) => index + 1));
    if (this.#log === 'durable') {
      const identity = { group: GROUP, replica: this.names.indexOf(name) + 1 };
      const { incarnation } = host;
      openRaftLog(host.disk, identity, initialState, digestOf(host), (outcome) => {
        if (host.incarnation !== incarnation) return;
        assert.ok(outcome.ok, outcome.ok ? '' : outcome.error.message);
        this.#start(name, outcome.value);
      });
      return;
    }
    const store = this.#stores.get(name) ?? new RaftStore(initialState);
    this.#stores.set(name, store);
    host.disk.writeAt(FILE, 0, new Uint8Array(1), () => {});
    const log = new MemoryRaftLog(store, sha256, (done) => host.disk.fdatasync(FILE, done));
    this.#start(name, { log, restored: store.restored() });
  }

  #start(name: string, log: OpenedRaftLog): void {
    const host = this.host(name);
    const application = new Recorder();
    const reports: string[] = [];
    const statuses: ReplicaStatus[] = [];
    const ref = spawnReplica(host.actorHost(), {
      group: GROUP,
      self: name,
      members: this.names,
      application,
      digest: digestOf(host),
      log,
      random: {
        stream: (label) => host.random(label),
        bytes: (count) => Uint8Array.from({ length: count }, () => host.random('nonce').below(256)),
      },
      send: (peer, envelope) => {
        const frame = this.onFrame(name, peer, dwcp.Envelope.encode(envelope).finish());
        if (frame !== null) host.send(`${peer}/replica`, frame);
      },
      onApplied: (index) => {
        boot.appliedIndex = index;
      },
      onStatus: (status) => statuses.push(status),
      report: (_fields, message) => reports.push(message),
      ...this.#overrides,
    });
    const boot: Boot = { ref, application, reports, statuses, appliedIndex: 0 };
    this.boots.set(name, boot);
    host.on<Uint8Array>('replica', (frame, from) => {
      ref.tell({ type: 'envelope', peer: from, envelope: dwcp.Envelope.decode(frame) });
    });
  }

  crash(name: string): void {
    this.host(name).crash();
    this.#stores.get(name)?.crash(this.host(name).random('raft-disk'));
    this.boots.delete(name);
  }

  restart(name: string): void {
    this.host(name).restart();
    this.boot(name);
    this.await(`${name} runs`, () => this.boots.has(name));
  }

  run(forUs: number, until: (() => boolean) | null = null): void {
    this.world.run(this.world.nowUs + forUs, until);
    assert.equal(this.world.violation, null, JSON.stringify(this.world.violation));
  }

  /** Runs until `holds` returns true. Fails after `withinUs` of simulated time. */
  await(what: string, holds: () => boolean, withinUs: number = 10 * SECOND_US): void {
    if (!holds()) this.run(withinUs, holds);
    assert.ok(holds(), `${what} within ${withinUs / 1e6} simulated seconds`);
  }

  status(name: string): ReplicaStatus {
    let status: ReplicaStatus | null = null;
    this.bootOf(name).ref.tell({
      type: 'status',
      done: (outcome) => {
        if (outcome.ok) status = outcome.value;
      },
    });
    this.run(SECOND_US, () => status !== null);
    assert.ok(status);
    return status;
  }

  /** Waits until all running replicas agree on a leader, and returns it. */
  leader(): string {
    let leader: string | null = null;
    this.await('a leader that all know', () => {
      const seen = [...this.boots.values()].map(({ statuses }) => statuses.at(-1)?.leader ?? null);
      leader = seen.every((each) => each === seen[0]) ? (seen[0] ?? null) : null;
      return leader !== null && this.boots.has(leader);
    });
    assert.ok(leader);
    return leader;
  }

  follower(): string {
    const leader = this.leader();
    const name = [...this.boots.keys()].find((each) => each !== leader);
    assert.ok(name);
    return name;
  }

  propose(name: string, text: string, timeoutMs: number | null = null): Proposed {
    const boot = this.bootOf(name);
    const proposed: Proposed = { text, outcome: null, isLost: () => this.boots.get(name) !== boot };
    const told = boot.ref.tell({
      type: 'propose',
      command: new TextEncoder().encode(text),
      timeoutMs,
      done: (outcome) => {
        assert.equal(proposed.outcome, null, `${text} is answered once`);
        proposed.outcome = outcome.ok
          ? { ok: true, value: new TextDecoder().decode(outcome.value) }
          : outcome;
      },
    });
    assert.equal(told, 'accepted');
    return proposed;
  }

  /** Asserts that every host's commands are a prefix of one sequence, which has no duplicates. */
  assertSame(): void {
    const lists = [...this.boots.values()].map(({ application }) => application.commands);
    const longest = lists.reduce((a, b) => (b.length > a.length ? b : a), []);
    assert.equal(new Set(longest).size, longest.length, 'each command ran once');
    for (const list of lists) assert.deepEqual(list, longest.slice(0, list.length));
  }

  end(): void {
    for (const host of this.world.hosts) if (host.up) host.actorHost().shutdown(() => {});
  }
}

export interface Proposed {
  readonly text: string;
  outcome: Outcome<string> | null;
  /** True once the replica that took the proposal is gone, so no answer will come. */
  readonly isLost: () => boolean;
}

export function answered(all: readonly Proposed[]): boolean {
  return all.every(({ outcome }) => outcome !== null);
}

export function answer({ outcome }: Proposed): string {
  assert.ok(outcome?.ok === true, outcome?.ok === false ? outcome.error.message : 'no answer');
  return outcome.value;
}

export function code({ outcome }: Proposed): string {
  assert.ok(outcome?.ok === false, 'it is an error');
  return outcome.error.code;
}
