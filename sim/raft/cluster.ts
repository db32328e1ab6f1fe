/** The state that the replicas of one run share: disks, client requests and checkers. */

import type { Message } from '../../src/protocols/raft/data.ts';
import { founder } from '../../src/protocols/raft/fresh.ts';
import { checkedTiming } from '../../src/protocols/raft/limits.ts';
import type {
  ConfigurationChange,
  Raft,
  RaftLimits,
  RaftTiming,
  ReadGuarantee,
} from '../../src/protocols/raft/types.ts';
import type { Candidate, RaftChecker } from '../checkers/raft/checker.ts';
import { RaftWatch, raftCheckers } from '../checkers/raft/watch.ts';
import type { Address } from '../models/network.ts';
import { restartSoon } from '../models/supervisor.ts';
import type { LabelledStream } from '../world/decisions.ts';
import type { SimHost, World } from '../world/world.ts';
import { encodeCommand, type KvCommand } from './machine.ts';
import { RaftReplica } from './replica.ts';
import { RaftStore } from './store.ts';
import { DRIFT_MAX_PPM, type Operator } from './variation.ts';

/** A client's request, which may go to any replica. */
export interface ClientRequest extends KvCommand {
  readonly attempt: number;
  readonly guarantee: ReadGuarantee | null;
  readonly from: Address;
}

export interface ClientAnswer {
  readonly id: number;
  readonly attempt: number;
  /** False if the request was refused. `output` is then meaningless. */
  readonly ok: boolean;
  readonly output: unknown;
  /** The index of the host to ask next, or null for any host. */
  readonly leader: number | null;
}

export interface ClusterOptions {
  readonly timing: Partial<RaftTiming>;
  readonly limits: Partial<RaftLimits>;
  /** Wraps a replica's core, so that a test can plant a bug. */
  readonly mutate: (raft: Raft, id: number) => Raft;
  /**
   * True runs all checkers, and a name runs only that checker. False runs none, to measure the
   * simulator's speed.
   */
  readonly checks: boolean | string;
  /** Null disables leadership transfers and membership changes. */
  readonly operator: Operator | null;
}

/**
 * The longest delay between an election and the request of an operator who was waiting for a
 * leader.
 */
const OPERATOR_DELAY_MAX_US = 50_000;
const VOTERS_MIN = 3;
const CAMPAIGN_PERMYRIAD = 1_000;
/** The chance that an operator acts again before a change can be committed. */
const EARLY_ACTION_PERMYRIAD = 3_000;
const LEARNER_PERMYRIAD = 3_000;

export class RaftCluster {
  readonly watch: RaftWatch;
  readonly timing: RaftTiming;
  readonly limits: Partial<RaftLimits>;
  readonly mutate: ClusterOptions['mutate'];
  readonly replicas: Map<number, RaftReplica> = new Map();
  readonly #world: World;
  readonly #stores = new Map<number, RaftStore>();
  /** The requests in progress, keyed by the request id given to the core. `on` is the replica. */
  readonly #requests = new Map<number, { readonly on: number; readonly request: ClientRequest }>();
  #requestIds = 0;
  #committedThrough = 0;
  readonly #addresses: readonly Address[];
  readonly #operator: Operator | null;

  constructor(world: World, options: ClusterOptions) {
    this.#world = world;
    this.#addresses = world.hosts.map(({ name }) => `${name}/raft`);
    this.timing = checkedTiming(options.timing);
    this.limits = options.limits;
    this.mutate = options.mutate;
    this.#operator = options.operator;
    const { checks } = options;
    const checkers = checks === false ? [] : raftCheckers();
    const isAsked = ({ name }: RaftChecker): boolean => checks === true || name === checks;
    this.watch = new RaftWatch(world, checkers.filter(isAsked));
  }

  boot(host: SimHost): void {
    const id = host.index + 1;
    let store = this.#stores.get(id);
    if (store === undefined) {
      store = new RaftStore(founder(this.#world.hosts.map(({ index }) => index + 1)));
      this.#stores.set(id, store);
    } else {
      store.crash(host.random('raft-disk'));
    }
    for (const [key, { on }] of this.#requests) if (on === id) this.#requests.delete(key);
    const replica = new RaftReplica(this, host, id, store);
    this.replicas.set(id, replica);
    host.on<Message>('raft', (message) => replica.receive(message));
    host.on<ClientRequest>('kv', (request) => this.#take(replica, request));
    if (this.#operator !== null) this.#operate(host, replica, this.#operator);
  }

  send(from: SimHost, message: Message): void {
    const address = this.#addresses[message.to - 1];
    if (address !== undefined) from.send(address, message);
  }

  /** Restarts a replica that halted on a disk error, from the data that reached its disk. */
  onHalted(host: SimHost): void {
    this.#world.sometimes('a replica halted');
    restartSoon(host, () => this.boot(host));
  }

  done(on: number, requestId: number, output: unknown): void {
    this.#answer(on, requestId, { ok: output !== undefined, output, leader: on - 1 });
  }

  refused(on: number, requestId: number, leader: number | null): void {
    this.#answer(on, requestId, {
      ok: false,
      output: null,
      leader: leader === null ? null : leader - 1,
    });
  }

  readable(on: number, requestId: number): void {
    const key = this.#requests.get(requestId)?.request.input.key ?? '';
    this.#answer(on, requestId, {
      ok: true,
      output: this.replicas.get(on)?.get(key) ?? null,
      leader: null,
    });
  }

  /**
   * Reports newly committed entries to the checkers. Only the first replica to announce a commit
   * has counted the quorum, so repeats are ignored.
   */
  committed(leader: RaftReplica, term: number, through: number): void {
    if (through <= this.#committedThrough) return;
    const from = this.#committedThrough + 1;
    this.#committedThrough = through;
    if (!this.watch.usesHook('committed')) return;
    const { configuration } = leader;
    const isDurableOn = (id: number, index: number, entryTerm: number): boolean =>
      this.#stores.get(id)?.holds(index, entryTerm) ?? false;
    const candidates = [...this.replicas.values()].map(candidate);
    const counted = { from, through, configuration, isDurableOn, candidates };
    this.watch.tell('committed', { leader, term, ...counted });
  }

  /** Index of the host whose replica leads in the newest term. */
  leader(): number | null {
    let newest: RaftReplica | null = null;
    for (const replica of this.replicas.values()) {
      if (!replica.leads || !this.#world.hosts[replica.id - 1]?.up) continue;
      const { term } = replica.raft.status();
      if (newest === null || term > newest.raft.status().term) newest = replica;
    }
    return newest === null ? null : newest.id - 1;
  }

  finalState(): unknown {
    return [...this.#stores].map(([id, store]) => [id, store.restored()]);
  }

  #take(replica: RaftReplica, request: ClientRequest): void {
    this.#requestIds += 1;
    const requestId = this.#requestIds;
    this.#requests.set(requestId, { on: replica.id, request });
    const { guarantee, session, id, input } = request;
    const { nowUs } = replica;
    if (guarantee !== null) return replica.step({ type: 'read', requestId, guarantee, nowUs });
    const data = encodeCommand({ session, id, input });
    replica.step({ type: 'propose', commands: [{ requestId, data }], nowUs });
  }

  #answer(
    on: number,
    requestId: number,
    outcome: Pick<ClientAnswer, 'ok' | 'output' | 'leader'>,
  ): void {
    const taken = this.#requests.get(requestId);
    this.#requests.delete(requestId);
    const host = this.#world.hosts[on - 1];
    if (taken === undefined || host === undefined) return;
    const { from, id, attempt } = taken.request;
    host.send(from, { id, attempt, ...outcome } satisfies ClientAnswer);
  }

  /**
   * Simulates an operator who keeps transferring leadership and changing the voters during the
   * faults.
   */
  #operate(host: SimHost, replica: RaftReplica, operator: Operator): void {
    const random = host.random('operator');
    const { everyUs } = operator;
    host.after(random.between(everyUs / 2, everyUs * 2), 'operator', () => {
      this.#operate(host, replica, operator);
      this.#act(replica, random);
    });
  }

  leased(leader: RaftReplica, term: number, index: number): void {
    const { configuration } = leader;
    const isProtectedBy = (id: number): boolean =>
      this.replicas.get(id)?.protects(leader.id, term) ?? false;
    this.watch.tell('leased', { leader, term, index, configuration, isProtectedBy });
  }

  /**
   * Called when a replica starts or wins an election. Sends a lease read to every other replica
   * that still believes it leads, because that lease should be expired or about to expire.
   */
  startsElection(replica: RaftReplica): void {
    for (const other of this.replicas.values()) {
      if (other.leads && other !== replica) this.#askByLease(other);
    }
  }

  #askByLease(replica: RaftReplica): void {
    const host = this.#world.hosts[replica.id - 1];
    if (host?.up !== true) return;
    this.#requestIds += 1;
    const requestId = this.#requestIds;
    const guarantee = { kind: 'lease', maxDriftPpm: DRIFT_MAX_PPM } as const;
    host.after(0, 'read', () => {
      replica.step({ type: 'read', requestId, guarantee, nowUs: replica.nowUs });
    });
  }

  /**
   * Sometimes lets the operator act right after an election, before the new leader has done
   * anything.
   */
  elected(host: SimHost, replica: RaftReplica): void {
    const random = host.random('impatient operator');
    if (!random.chance(this.#operator?.waitingPermyriad ?? 0)) return;
    host.after(random.below(OPERATOR_DELAY_MAX_US), 'operator', () => this.#act(replica, random));
  }

  #act(replica: RaftReplica, random: LabelledStream): void {
    const { nowUs } = replica;
    const { role, configuration } = replica.raft.status();
    if (role !== 'leader') {
      if (!random.chance(CAMPAIGN_PERMYRIAD)) return;
      this.#world.sometimes('a replica was told to campaign');
      return replica.step({ type: 'campaign', nowUs });
    }
    const id = 1 + random.below(this.#world.hosts.length);
    if (random.below(2) === 0) {
      if (id !== replica.id) replica.step({ type: 'transferLeadership', to: id, nowUs });
      return;
    }
    const { voters } = configuration;
    const mode = random.below(2) === 0 ? 'enterJoint' : 'simple';
    // Only a joint configuration may change several members at once.
    const ids = new Set([id]);
    const others = mode === 'enterJoint' ? random.below(3) : 0;
    for (let more = others; more > 0; more -= 1) {
      ids.add(1 + random.below(this.#world.hosts.length));
    }
    const changes = [...ids].map((each): ConfigurationChange => {
      if (random.chance(LEARNER_PERMYRIAD)) return { op: 'addLearner', id: each };
      return { op: voters.has(each) ? 'remove' : 'addVoter', id: each };
    });
    const stay = [...voters].filter((voter) => !ids.has(voter));
    const left = stay.length + changes.filter(({ op }) => op === 'addVoter').length;
    if (left < VOTERS_MIN) return;
    this.#requestIds += 1;
    const requestId = this.#requestIds;
    const asked = {
      type: 'changeConfiguration',
      requestId,
      mode,
      changes,
      autoLeave: true,
    } as const;
    replica.step({ ...asked, nowUs });
    if (!random.chance(EARLY_ACTION_PERMYRIAD)) return;
    this.#world.sometimes('an operator acted right behind a change');
    this.#act(replica, random);
  }
}

function candidate(replica: RaftReplica): Candidate {
  const { configuration, last } = replica;
  return { replica, configuration, last };
}
