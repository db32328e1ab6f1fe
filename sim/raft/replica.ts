/**
 * Drives one Raft core on a simulated host: performs its effects in order, and feeds their results
 * back as inputs. Most effects are also reported to the checkers.
 */
import { hash } from 'node:crypto';
import type { Timer } from '../../src/ports/clock.ts';
import type {
  Configuration,
  Entry,
  HardState,
  Message,
  Snapshot,
} from '../../src/protocols/raft/data.ts';
import { createRaft } from '../../src/protocols/raft/raft.ts';
import type {
  Effect,
  Input,
  Raft,
  RaftLimits,
  RaftTiming,
  Send,
  Timed,
  TimerId,
} from '../../src/protocols/raft/types.ts';
import { assert } from '../../src/util/assert.ts';
import type { Completion } from '../../src/util/errors.ts';
import type { LogEnd, Replica, Vote } from '../checkers/raft/checker.ts';
import type { RaftWatch } from '../checkers/raft/watch.ts';
import type { SimHost } from '../world/world.ts';
import { KvMachine } from './machine.ts';
import type { RaftStore } from './store.ts';
import { WrittenLog } from './written-log.ts';

/** The file supplies only timing, stalls and failures. The data is in the {@link RaftStore}. */
const FILE = 'raft-log';

/** The message types that only the leader of the message's term sends. */
const LEADER_MESSAGE_TYPES: ReadonlySet<Message['type']> = new Set([
  ...(['appendRequest', 'heartbeat', 'snapshotOffer', 'snapshotChunk'] as const),
]);

/** A replica's settings, and where its effects go. */
interface ReplicaCluster {
  readonly timing: RaftTiming;
  readonly limits: Partial<RaftLimits>;
  readonly watch: RaftWatch;
  mutate(raft: Raft, id: number): Raft;
  send(from: SimHost, message: Message): void;
  done(on: number, requestId: number, output: unknown): void;
  refused(on: number, requestId: number, leader: number | null): void;
  readable(on: number, requestId: number): void;
  startsElection(replica: RaftReplica): void;
  elected(host: SimHost, replica: RaftReplica): void;
  committed(leader: RaftReplica, term: number, through: number): void;
  leased(leader: RaftReplica, term: number, index: number): void;
  onHalted(host: SimHost): void;
}

export class RaftReplica implements Replica {
  readonly id: number;
  readonly raft: Raft;
  readonly store: RaftStore;
  readonly #host: SimHost;
  readonly #cluster: ReplicaCluster;
  #written: WrittenLog;
  /** The local time until which the replica must not grant a new vote. */
  #promisedUntilUs = 0;
  readonly #timers = new Map<TimerId, Timer>();
  /** The request that waits for each index, and the term of its proposal. */
  readonly #waiting = new Map<number, { readonly term: number; readonly requestId: number }>();
  readonly #machineQueue: Effect[] = [];
  readonly #inputs: Timed<Input>[] = [];
  #machine: KvMachine;
  #sendsAwaitingSync: Send[] = [];
  #durableToken = 0;
  #syncing = false;
  #syncCount = 0;
  #machineBusy = false;
  #stepping = false;
  firstIndex: number;
  /** True while the core's effects say that the replica leads. */
  leads = false;
  #leaderTerm = 0;
  /** The term in the latest persist effect. */
  #term: number;
  readonly #startedUs: number;
  /** The last leader that this replica heard from, and the local time of that message. */
  #lastLeaderContact = { from: 0, term: 0, atUs: 0 };
  configuration: Configuration;

  constructor(cluster: ReplicaCluster, host: SimHost, id: number, store: RaftStore) {
    this.#cluster = cluster;
    this.#host = host;
    this.id = id;
    this.store = store;
    this.#startedUs = this.nowUs;
    const restored = store.restored();
    this.#term = restored.hardState.term;
    const base = restored.compacted ?? restored.snapshot;
    this.firstIndex = base.index + 1;
    this.#written = new WrittenLog(restored);
    if (this.#term > 0) this.#promisedUntilUs = this.nowUs + cluster.timing.electionUs;
    this.#machine = this.#load(restored.snapshot);
    const { timing, limits } = cluster;
    const random = host.random('raft');
    this.raft = cluster.mutate(createRaft({ id, restored, random, timing, limits }), id);
    host.disk.writeAt(FILE, 0, new Uint8Array(1), () => {});
    this.configuration = this.raft.status().configuration;
    cluster.watch.tell('started', this);
    this.step({ type: 'start', nowUs: this.nowUs });
  }

  termAt(index: number): number | null {
    return this.#written.termAt(index);
  }

  /** The end of the replica's log, durable or not. */
  get last(): LogEnd {
    return this.#written.last;
  }

  get(key: string): unknown {
    return this.#machine.get(key);
  }

  /**
   * Whether this replica still upholds the lease of `leader` by refusing to elect another. It does
   * if it heard from that leader within an election time-out, or started within one and so may have
   * heard from it before the restart.
   */
  protects(leader: number, term: number): boolean {
    if (leader === this.id || !this.#host.up) return true;
    const { electionUs } = this.#cluster.timing;
    if (this.nowUs - this.#startedUs < electionUs) return true;
    const { from, atUs } = this.#lastLeaderContact;
    return (
      from === leader && this.#lastLeaderContact.term === term && this.nowUs - atUs < electionUs
    );
  }

  receive(message: Message): void {
    const { from, term } = message;
    if (LEADER_MESSAGE_TYPES.has(message.type) && term >= this.#term) {
      this.#lastLeaderContact = { from, term, atUs: this.nowUs };
      this.#promisedUntilUs = this.nowUs + this.#cluster.timing.electionUs;
    }
    this.step({ type: 'message', message, nowUs: this.nowUs });
  }

  /**
   * Steps the core. An input that arises while effects are being performed is queued until they are
   * done.
   */
  step(input: Timed<Input>): void {
    if (this.#stepping) {
      this.#inputs.push(input);
      return;
    }
    this.#stepping = true;
    for (let next: Timed<Input> | undefined = input; next !== undefined; ) {
      const effects = this.raft.step(next);
      if (this.leads) this.#reportCommit(effects);
      for (const effect of effects) this.#begin(effect);
      if (effects.some(isPersist)) {
        this.#cluster.watch.tell('counts', this, this.configuration, this.#written.configuration);
      }
      if (next.type === 'read') this.#reportLease(effects);
      if (next.type === 'message') this.#reportVote(next.message, effects);
      next = this.#inputs.shift();
    }
    this.#stepping = false;
  }

  /** The time on this host's own clock, which does not advance during an event. */
  get nowUs(): number {
    return this.#host.clock.nowUs();
  }

  #begin(effect: Effect): void {
    switch (effect.type) {
      case 'persist':
        this.#write(effect.entries, effect.snapshot);
        this.#cluster.watch.tell('reportedCommit', this, effect.hardState.commit);
        this.#reportHardState(effect.hardState);
        this.#term = effect.hardState.term;
        this.store.write(effect);
        return this.#sync();
      case 'persistSnapshotChunk':
        this.store.write(effect);
        return this.#sync();
      case 'compact':
        this.firstIndex = effect.throughIndex + 1;
        this.store.write(effect);
        return this.#sync();
      case 'discardSnapshot':
        this.store.write(effect);
        return this.#sync();
      case 'send':
        if ('isResting' in effect.message && effect.message.isResting)
          this.#host.world.sometimes('a follower rested');
        if (effect.after === null || effect.after <= this.#durableToken) this.#send(effect.message);
        else this.#sendsAwaitingSync.push(effect);
        return;
      case 'apply':
      case 'restore':
      case 'takeSnapshot':
        this.#machineQueue.push(effect);
        return this.#runMachine();
      case 'readSnapshot':
        return this.#readSnapshot(effect);
      case 'verifySnapshot': {
        const data = this.store.received(effect.snapshot);
        const { digest } = effect.snapshot;
        const ok = data !== null && digestOf(data) === digest;
        this.#host.after(100, 'verified', () =>
          this.step({ type: 'snapshotVerified', digest, ok, nowUs: this.nowUs }),
        );
        return;
      }
      case 'setTimer':
        return this.#setTimer(effect.id, effect.atUs);
      case 'cancelTimer':
        this.#timers.get(effect.id)?.cancel();
        return;
      case 'proposed':
        this.#waiting.set(effect.index, effect);
        return;
      case 'proposalRejected':
      case 'readRejected':
        return this.#cluster.refused(this.id, effect.requestId, effect.leader);
      case 'readReady':
        return this.#cluster.readable(this.id, effect.requestId);
      case 'roleChanged':
        this.leads = effect.role === 'leader';
        if (effect.role !== 'follower') this.#cluster.startsElection(this);
        if (effect.role !== 'leader') return;
        this.#leaderTerm = effect.term;
        this.#promisedUntilUs = 0;
        this.#cluster.watch.tell('won', this, effect.term, this.#written.configuration);
        this.#host.world.sometimes('a leader was elected');
        this.#cluster.elected(this.#host, this);
        return this.#cluster.watch.tell('elected', this, effect.term);
      case 'configurationChanged':
        this.configuration = effect.configuration;
        this.#host.world.sometimes('a group had a learner', effect.configuration.learners.size > 0);
        if (effect.configuration.votersOutgoing.size > 0) {
          this.#host.world.sometimes('a configuration was joint');
        }
        return;
      case 'transferEnded':
        if (effect.ok) this.#host.world.sometimes('leadership was handed over');
        return;
      case 'halted':
        return this.#cluster.onHalted(this.#host);
    }
  }

  /**
   * Reports the commit before the effects run, because a membership change later in the same step
   * did not apply to its quorum.
   */
  #reportCommit(effects: readonly Effect[]): void {
    let through = 0;
    for (const effect of effects) through = Math.max(through, commitIndexOf(effect));
    this.#cluster.committed(this, this.#leaderTerm, through);
  }

  /**
   * Reports only reads that the lease answers at once. A read that waits for the state machine has
   * an index that stays valid under any leader.
   */
  #reportLease(effects: readonly Effect[]): void {
    for (const effect of effects) {
      if (effect.type !== 'readReady' || effect.guarantee !== 'lease') continue;
      this.#cluster.leased(this, this.#leaderTerm, effect.index);
    }
  }

  #reportVote(request: Message, effects: readonly Effect[]): void {
    if (request.type !== 'voteRequest') return;
    const isGranted = effects.some(
      (effect) =>
        effect.type === 'send' && effect.message.type === 'voteReply' && effect.message.granted,
    );
    if (!isGranted) return;
    const { watch } = this.#cluster;
    watch.tell('granted', this, this.last, request);
    // Repeating an earlier vote persists nothing, and is not a new vote.
    if (effects.some(isPersist))
      watch.tell('voted', this, request, this.#promisedUntilUs - this.nowUs);
  }

  #send(message: Message): void {
    const vote = voteOf(message);
    if (vote !== null) {
      this.#cluster.watch.tell('promised', this, this.store.durableHardState, vote);
    }
    this.#cluster.send(this.#host, message);
  }

  readonly #electionTimer = (): void =>
    this.step({ type: 'timer', id: 'election', nowUs: this.nowUs });
  readonly #heartbeatTimer = (): void =>
    this.step({ type: 'timer', id: 'heartbeat', nowUs: this.nowUs });

  #setTimer(id: TimerId, atUs: number): void {
    this.#timers.get(id)?.cancel();
    const fire = id === 'election' ? this.#electionTimer : this.#heartbeatTimer;
    this.#timers.set(id, this.#host.clock.setTimer(atUs, fire));
  }

  #write(entries: readonly Entry[], snapshot: Snapshot | null): void {
    if (snapshot !== null) {
      this.#host.world.sometimes('a snapshot was installed');
      this.#written = new WrittenLog({ snapshot, compacted: null, entries: [] });
      this.firstIndex = snapshot.index + 1;
    }
    for (const entry of entries) {
      this.#cluster.watch.tell('wrote', this, entry, this.termAt(entry.index - 1) ?? 0);
      this.#written.write(entry);
    }
  }

  /** Runs one sync at a time, which covers all writes that were pending when it started. */
  #sync(): void {
    if (this.#syncing || this.store.pending === 0) return;
    this.#syncing = true;
    this.#syncCount = this.store.pending;
    this.#host.disk.fdatasync(FILE, this.#synced);
  }

  readonly #synced: Completion<void> = (outcome) => {
    this.#syncing = false;
    if (!outcome.ok) {
      const reason = outcome.error.message;
      this.step({ type: 'persistFailed', reason, nowUs: this.nowUs });
      return;
    }
    const token = this.store.sync(this.#syncCount);
    if (token !== null) {
      this.#durableToken = token;
      this.#flushSyncedSends(token);
      this.step({ type: 'persisted', token, nowUs: this.nowUs });
    }
    this.#sync();
  };

  #reportHardState(hardState: HardState): void {
    const { watch } = this.#cluster;
    if (watch.usesHook('vowed')) watch.tell('vowed', this, this.store.newestHardState(), hardState);
  }

  /** Sends the messages that waited for the disk, in order. */
  #flushSyncedSends(token: number): void {
    const held = this.#sendsAwaitingSync;
    if (held.length === 0) return;
    this.#sendsAwaitingSync = [];
    for (const send of held) {
      if (send.after === null || send.after <= token) this.#send(send.message);
      else this.#sendsAwaitingSync.push(send);
    }
  }

  /**
   * Runs the state machine's queued effects strictly in order, sometimes with an injected delay.
   */
  #runMachine(): void {
    if (this.#machineBusy) return;
    const effect = this.#machineQueue.shift();
    if (effect === undefined) return;
    this.#machineBusy = true;
    if (this.#host.world.buggify('slow state machine')) {
      this.#host.after(20_000, 'apply', () => this.#work(effect));
    } else this.#work(effect);
  }

  #work(effect: Effect): void {
    this.#machineBusy = false;
    if (effect.type === 'apply') for (const entry of effect.entries) this.#apply(entry);
    else if (effect.type === 'restore') this.#restore(effect.snapshot);
    else if (effect.type === 'takeSnapshot') this.#takeSnapshot(effect);
    this.#runMachine();
  }

  #apply(entry: Entry): void {
    assert(entry.index === this.#machine.index + 1, 'entries are applied in order');
    const { watch } = this.#cluster;
    watch.tell('applied', this, entry);
    const done = this.#machine.apply(entry);
    if (done?.isFirst === true) watch.tell('did', this, entry.index, done.command.name);
    const waiting = this.#waiting.get(entry.index);
    this.#waiting.delete(entry.index);
    if (waiting !== undefined) {
      // Another leader's entry took this index, so the proposal's outcome is unknown.
      if (waiting.term !== entry.term) this.#cluster.refused(this.id, waiting.requestId, null);
      else this.#cluster.done(this.id, waiting.requestId, done?.output);
    }
    this.step({ type: 'applied', index: entry.index, nowUs: this.nowUs });
  }

  #restore(snapshot: Snapshot): void {
    this.#machine = this.#load(snapshot);
    this.step({ type: 'applied', index: snapshot.index, nowUs: this.nowUs });
  }

  #takeSnapshot(effect: Extract<Effect, { type: 'takeSnapshot' }>): void {
    const data = this.#machine.encode();
    const { index, term, configuration } = effect;
    const digest = digestOf(data);
    const snapshot = { index, term, configuration, sizeBytes: data.length, digest };
    this.#host.disk.fdatasync(FILE, (outcome) => {
      const { nowUs } = this;
      if (!outcome.ok) return this.step({ type: 'snapshotFailed', index, nowUs });
      this.store.keep(snapshot, data);
      this.step({ type: 'snapshotTaken', index, sizeBytes: data.length, digest, nowUs });
    });
  }

  #readSnapshot(effect: Extract<Effect, { type: 'readSnapshot' }>): void {
    const { to, snapshot, offset, lengthBytes } = effect;
    this.#host.after(100, 'read', () => {
      const whole = this.store.read(snapshot);
      const data = whole?.slice(offset, offset + lengthBytes) ?? null;
      const { index, digest } = snapshot;
      const { nowUs } = this;
      this.step({ type: 'snapshotRead', to, index, digest, offset, data, nowUs });
    });
  }

  #load(snapshot: Snapshot): KvMachine {
    if (snapshot.index === 0) return new KvMachine();
    const data = this.store.read(snapshot);
    assert(data !== null, `the file of snapshot ${snapshot.index} is there`);
    return KvMachine.decode(data);
  }
}

function isPersist({ type }: Effect): boolean {
  return type === 'persist';
}

/** The commit index that a leader's effect reveals, or 0 if it reveals none. */
function commitIndexOf(effect: Effect): number {
  switch (effect.type) {
    case 'persist':
      return effect.hardState.commit;
    case 'apply':
      return effect.entries.at(-1)?.index ?? 0;
    case 'send': {
      const { message } = effect;
      return message.type === 'appendRequest' || message.type === 'heartbeat' ? message.commit : 0;
    }
    default:
      return 0;
  }
}

/** The vote that a message carries. A vote request implies the candidate's vote for itself. */
function voteOf(message: Message): Vote | null {
  const { type, term } = message;
  if (type === 'voteRequest') return { term, vote: message.from };
  return type === 'voteReply' && message.granted ? { term, vote: message.to } : null;
}

function digestOf(data: Uint8Array): string {
  return hash('sha256', data, 'hex').slice(0, 32);
}
