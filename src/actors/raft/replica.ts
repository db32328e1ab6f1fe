/**
 * The actor of a Raft replica. It feeds inputs to the core, and performs the core's effects on the
 * disk, the network and the application.
 *
 *   loading (the application is read from the snapshot) -> running -> halted (the disk failed)
 *
 * A halted replica fails all requests and sends nothing. Its owner decides whether the host
 * continues.
 */

import type { dwcp } from '#wire';
import type { HashedData } from '../../protocols/consensus/hashing.ts';
import type { Message, Snapshot } from '../../protocols/raft/data.ts';
import type { RaftWrite } from '../../protocols/raft/log-storage.ts';
import { createRaft } from '../../protocols/raft/raft.ts';
import type { Command, Effect, Input, Raft } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError, failed, type Outcome, succeeded } from '../../util/errors.ts';
import { noQuorumError, type ReplicaStatus, replicaStoppedError } from '../consensus/messages.ts';
import { receive } from '../host/receive.ts';
import type { ActorContext, ActorRef, Spawner, SpawnOptions } from '../host/system.ts';
import { failUnreadRequests } from '../host/unread.ts';
import { ProposalBatch, packForwardedCommands } from './batch.ts';
import { ReplicaDisk } from './disk.ts';
import { ReplicaFeed } from './following/feed.ts';
import { MessagePlausibilityGuard } from './guard.ts';
import { ReplicaMachine } from './machine.ts';
import {
  FLUSH_MESSAGE,
  type ReplicaInternalMessage,
  type ReplicaMessage,
  TIMER_MESSAGES,
  WAKE_INPUT,
} from './messages.ts';
import { ReplicaNumbers } from './numbers.ts';
import { PROPOSAL_LIMITS, REPLICA_LIMITS, REPLICA_TIMING, type ReplicaOptions } from './options.ts';
import { ReplicaOutbox } from './outbox.ts';
import { deadlineUs, makeNonce, ReplicaProposals } from './proposals.ts';
import { ReplicaReads } from './reads.ts';
import { RECONFIGURATION_REQUEST_ID, Reconfigurer } from './reconfigurer.ts';
import { RemovedVoterRetirement } from './retirement.ts';
import { loadSnapshot, readOrVerifySnapshot, saveSnapshot } from './snapshot-io.ts';
import { haltedError, ReplicaStatusReporter } from './status.ts';
import { LeadershipTransfer } from './transfer.ts';
import {
  encodeProposals,
  encodeRaftMessage,
  encodeRejections,
  type RejectedProposal,
} from './wire.ts';
import { decodeRaft } from './wire-decode.ts';

type ReplicaContext = ActorContext<ReplicaMessage>;
type MessageOf<T extends ReplicaMessage['type']> = Extract<ReplicaMessage, { readonly type: T }>;

const MAILBOX_LIMIT = 16_384;
/** How often timeouts and retries are checked while requests are pending. */
const TIMEOUT_POLL_INTERVAL_US = 50_000;
/** Invalid messages are logged once per peer, for at most this many peers. */
const LOGGED_REFUSAL_PEERS_MAX = 64;
/** The replica number used for a sender that is not a Raft member. No real host has it. */
const NON_MEMBER_ID = 0;

/** Spawns a replica of `options.application`. Stopping the actor closes its log. */
export function spawnReplica(spawner: Spawner, options: ReplicaOptions): ActorRef<ReplicaMessage> {
  return spawner.spawn(replicaActor(options));
}

function replicaActor(options: ReplicaOptions): SpawnOptions<Replica, ReplicaMessage> {
  return {
    name: `replica-${options.group}`,
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => {
      const replica = new Replica(options);
      replica.start(context);
      return replica;
    },
    behavior: receive,
    onStop: (replica) => replica.close(),
    onUnread: failUnreadRequests(() => replicaStoppedError(options.group)),
  };
}

class Replica {
  readonly #options: ReplicaOptions;
  readonly #replicaNumbers: ReplicaNumbers;
  readonly #id: number;
  readonly #raft: Raft;
  readonly #disk: ReplicaDisk;
  readonly #outbox: ReplicaOutbox;
  readonly #machine: ReplicaMachine;
  readonly #proposals: ReplicaProposals;
  readonly #reads: ReplicaReads;
  readonly #batch = new ProposalBatch();
  readonly #leadershipTransfer = new LeadershipTransfer();
  #isPreCandidate = false;
  readonly #plausibilityGuard: MessagePlausibilityGuard;
  readonly #statusReporter: ReplicaStatusReporter;
  readonly #nonVoterFeed: ReplicaFeed;
  readonly #voterRetirement: RemovedVoterRetirement;
  /** Drives configuration changes. Null if the membership is fixed. */
  readonly #reconfigurer: Reconfigurer | null;
  readonly #proposalResendDelayUs: number;
  readonly #messageBytesMax: number;
  readonly #queuedInputs: Input[] = [];
  readonly #peersWithLoggedRefusal = new Set<string>();
  #phase: ReplicaStatus['phase'] = 'loading';
  #haltReason: string | null = null;
  #leader: number | null = null;
  #isStepping = false;
  #isFlushQueued = false;
  #isTickScheduled = false;
  /** A proposal was rejected, and nothing has happened since that could change the answer. */
  #isBackingOff = false;
  /** The actor context. It is set only while the actor starts or handles a message. */
  #context: ReplicaContext | null = null;

  constructor(options: ReplicaOptions) {
    assert(
      /^[A-Za-z0-9._-]{1,64}$/.test(options.group),
      `the group name is valid, got ${options.group}`,
    );
    this.#options = options;
    const { membershipMachine } = options;
    this.#replicaNumbers = new ReplicaNumbers(options.members, membershipMachine?.hosts ?? null);
    this.#replicaNumbers.recordReportedHosts(options.numbers ?? []);
    const id = options.number ?? this.#replicaNumbers.idOf(options.self);
    assert(id !== undefined, `${options.self} is a member of its group`);
    this.#id = id;
    const limits = { ...REPLICA_LIMITS, ...options.limits };
    const timing = { ...REPLICA_TIMING, ...options.timing };
    const proposalLimits = { ...PROPOSAL_LIMITS, ...options.proposals };
    this.#proposalResendDelayUs = proposalLimits.retryUs;
    const { random, log } = options;
    this.#proposals = new ReplicaProposals(proposalLimits, limits.messageBytes, () =>
      makeNonce((count) => random.bytes(count)),
    );
    this.#reads = new ReplicaReads(proposalLimits.waiting);
    this.#messageBytesMax = limits.messageBytes;
    this.#plausibilityGuard = new MessagePlausibilityGuard(log.restored);
    this.#statusReporter = new ReplicaStatusReporter(
      options,
      this.#replicaNumbers,
      timing.electionUs,
    );
    this.#outbox = new ReplicaOutbox((message) => this.#transmit(message));
    this.#disk = new ReplicaDisk(log.log, (message) => this.#outbox.send(message));
    this.#machine = new ReplicaMachine(options.application, this.#proposals, {
      loadSnapshot: (snapshot) => loadSnapshot(options, snapshot, this.#currentContext),
      saveSnapshot: (at, parts) => saveSnapshot(options, at, parts, this.#currentContext),
      pause: () =>
        this.#currentContext.setTimer('resume', this.#currentContext.nowUs(), { type: 'resume' }),
      onApplied: (index) => this.#onApplied(index),
    });
    const { snapshot } = log.restored;
    // The application starts from the snapshot, so later entries are applied again.
    const restored = { ...log.restored, appliedIndex: snapshot.index };
    const stream = random.stream(`raft ${options.group}`);
    this.#raft = createRaft({ id, restored, random: stream, timing, limits });
    options.registerLogTailReader?.(() => this.#machine.unappliedLogTail(this.#raft));
    this.#voterRetirement = new RemovedVoterRetirement(options, this.#raft.status);
    const encode = (): ReturnType<ReplicaMachine['encode']> => this.#machine.encode();
    const status = { status: this.#raft.status, leader: () => this.#leaderName() };
    this.#nonVoterFeed = new ReplicaFeed({ ...options, ...status, encode }, snapshot.index);
    const parts = { raft: this.#raft, proposals: this.#proposals, electionUs: timing.electionUs };
    this.#reconfigurer =
      membershipMachine === undefined
        ? null
        : new Reconfigurer({ ...parts, machine: membershipMachine });
  }

  start(context: ReplicaContext): void {
    this.#context = context;
    const { snapshot } = this.#options.log.restored;
    if (snapshot.index > 0) loadSnapshot(this.#options, snapshot, context);
    else this.#run();
    this.#context = null;
  }

  receive(message: ReplicaMessage, context: ReplicaContext): void {
    this.#context = context;
    this.#handleMessage(message, context);
    if (this.#phase === 'running') this.#scheduleFlushAndTick(context);
    this.#context = null;
  }

  close(): void {
    this.#failPendingRequests(replicaStoppedError(this.#options.group));
    this.#options.log.log.close(() => {});
  }

  #handleMessage(message: ReplicaMessage, context: ReplicaContext): void {
    switch (message.type) {
      case 'propose':
        return this.#propose(message, context);
      case 'read':
        return this.#read(message, context);
      case 'transferLeadership':
        return this.#transferLeadership(message);
      case 'status':
        return message.done(succeeded(this.#status(context)));
      case 'linkUp':
        return this.#onLinkUp(message.peer);
      case 'linkDown':
        return this.#onLinkDown(message.peer);
      case 'envelope':
        return this.#onEnvelope(message, context);
      case 'loaded':
        return this.#onSnapshotLoaded(message.snapshot, message.outcome);
      default:
        if (this.#phase === 'running') this.#onInternalMessage(message, context);
    }
  }

  #onInternalMessage(
    message: Exclude<ReplicaInternalMessage, { readonly type: 'loaded' }> | MessageOf<'wake'>,
    context: ReplicaContext,
  ): void {
    switch (message.type) {
      case 'flush':
        return this.#flush(context);
      case 'release':
        return this.#outbox.release();
      case 'tick':
        return this.#tick(context);
      case 'resume':
        return this.#machine.resume();
      case 'timer':
        return this.#step({ type: 'timer', id: message.id });
      case 'reconfigure':
        return this.#advanceReconfiguration(context);
      case 'written':
        return this.#onWritten(message);
      case 'input':
        return this.#step(message.input);
      case 'wake':
        return this.#step(WAKE_INPUT);
    }
  }

  // ---- from this host -----------------------------------------------------------------------------

  #propose(message: MessageOf<'propose'>, context: ReplicaContext): void {
    const { command, timeoutMs, done } = message;
    if (this.#phase === 'halted') return done(failed(haltedError(this.#haltReason)));
    this.#proposals.add(command, deadlineUs(timeoutMs, context.nowUs()), done);
  }

  #read(message: MessageOf<'read'>, context: ReplicaContext): void {
    const { guarantee, timeoutMs, done } = message;
    if (this.#phase === 'halted') return done(failed(haltedError(this.#haltReason)));
    const input = this.#reads.add(guarantee, deadlineUs(timeoutMs, context.nowUs()), done);
    if (input === null) return;
    if (this.#phase === 'running') this.#step(input);
    else this.#reads.onRejected(input.requestId);
  }

  #transferLeadership({ to, done }: MessageOf<'transferLeadership'>): void {
    const id = this.#replicaNumbers.idOf(to);
    if (id === undefined) {
      return done(
        failed(
          new DwcpError('ERR_DWCP_PEER_UNKNOWN', `${to} is not a member of the cluster`, {
            hint: 'Name one of the voters.',
          }),
        ),
      );
    }
    if (!this.#leadershipTransfer.begin(to, this.#phase === 'running', done)) return;
    this.#step({ type: 'transferLeadership', to: id });
  }

  #onLinkUp(peer: string): void {
    const id = this.#replicaNumbers.idOf(peer);
    // Proposals that were sent while the link was down are lost.
    if (id === this.#leader) this.#proposals.markAllForResend();
    // The peer may have restarted, and would hear of a resting leader only after the rest.
    if (id !== undefined && this.#phase === 'running') this.#step(WAKE_INPUT);
    this.#sendHostNumbers([peer]);
  }

  #onLinkDown(peer: string): void {
    const id = this.#replicaNumbers.idOf(peer);
    if (id === undefined || this.#phase !== 'running') return;
    this.#statusReporter.forgetContact(peer);
    this.#step({ type: 'unreachable', id });
    this.#reportStatus();
  }

  // ---- from peers ---------------------------------------------------------------------------------

  #onEnvelope({ peer, envelope }: MessageOf<'envelope'>, context: ReplicaContext): void {
    // Drop messages while loading or halted. That is safe, because Raft peers retransmit.
    if (this.#phase !== 'running') return;
    const { raftFollow, raftHosts } = envelope;
    if (raftFollow) return this.#nonVoterFeed.onFollowRequest(peer, raftFollow, context.nowUs());
    const id = this.#replicaNumbers.idOf(peer) ?? NON_MEMBER_ID;
    const { group } = this.#options;
    const decoded = decodeRaft(envelope, { group, peer: id, self: this.#id });
    if (decoded.ok && decoded.value?.type === 'proposals' && decoded.value.relayed) {
      return this.#relayToLeader(decoded.value.proposals, context);
    }
    if (id === NON_MEMBER_ID || !this.#replicaNumbers.isVoterOrLearner(id)) {
      return this.#refuse(peer, 'its sender is not a member of the cluster');
    }
    if (raftHosts?.group === group) {
      if (this.#voterRetirement.onRemovalNotice(id, raftHosts)) this.#reportStatus();
      return this.#replicaNumbers.recordReportedHosts(raftHosts.hosts);
    }
    if (!decoded.ok) return this.#refuse(peer, decoded.error.message);
    const payload = decoded.value;
    if (payload === null) return;
    this.#statusReporter.recordContact(peer, context.nowUs());
    this.#voterRetirement.release(id);
    if (payload.type === 'message') {
      const implausibleReason = this.#plausibilityGuard.whyImplausible(payload.message);
      if (implausibleReason !== null)
        return this.#refuse(peer, `the peer reported ${implausibleReason}`);
      return this.#step({ type: 'message', message: payload.message });
    }
    if (payload.type === 'rejections') return this.#onProposalsRejected(payload.rejections);
    this.#proposeAll(id, payload.proposals, context);
  }

  /** They wait for a new leader, an applied entry or the next tick. At once, they would circle. */
  #onProposalsRejected(rejected: readonly RejectedProposal[]): void {
    for (const { requestId, code } of rejected) this.#proposals.onRejected(requestId, code);
    this.#isBackingOff = this.#proposals.isReady;
  }

  /**
   * Passes commands from a non-voting host on to the leader. They are dropped if there is no
   * leader, because that host resends them until they are applied.
   */
  #relayToLeader(commands: readonly Command[], context: ReplicaContext): void {
    const leader = this.#leader;
    if (leader === this.#id) this.#proposeAll(NON_MEMBER_ID, commands, context);
    else if (leader !== null) {
      this.#sendTo(leader, encodeProposals(this.#options.group, commands, true));
      this.#step(WAKE_INPUT);
    }
  }

  #proposeAll(origin: number, commands: readonly Command[], context: ReplicaContext): void {
    for (const command of commands) this.#batch.add(origin, command);
    if (this.#batch.isFull) this.#flush(context);
  }

  /** Logs only once per peer, because a peer that sends one bad message usually sends many. */
  #refuse(peer: string, why: string): void {
    if (
      this.#peersWithLoggedRefusal.has(peer) ||
      this.#peersWithLoggedRefusal.size > LOGGED_REFUSAL_PEERS_MAX
    )
      return;
    this.#peersWithLoggedRefusal.add(peer);
    const { group, report } = this.#options;
    report?.({ group, peer, code: 'ERR_DWCP_PROTOCOL' }, `a message was refused: ${why}`);
  }

  #transmit(message: Message): void {
    this.#sendTo(message.to, encodeRaftMessage(this.#options.group, message));
  }

  // ---- the core -----------------------------------------------------------------------------------

  #run(): void {
    this.#phase = 'running';
    this.#step({ type: 'start' });
    for (const input of this.#reads.retryRejected()) this.#step(input);
    this.#reportStatus();
  }

  /** Not re-entrant: inputs that arise while effects are being performed are queued. */
  #step(input: Input): void {
    this.#queuedInputs.push(input);
    if (this.#isStepping) return;
    this.#isStepping = true;
    for (
      let next = this.#queuedInputs.shift();
      next !== undefined;
      next = this.#queuedInputs.shift()
    ) {
      const nowUs = this.#currentContext.nowUs();
      // In Node 20, a key added after a leading spread gives each object a new hidden class.
      for (const effect of this.#raft.step({ nowUs, ...next })) this.#begin(effect);
    }
    this.#isStepping = false;
  }

  get #currentContext(): ReplicaContext {
    assert(this.#context !== null, 'the replica works only while it handles a message');
    return this.#context;
  }

  #begin(effect: Effect): void {
    switch (effect.type) {
      case 'persist':
        this.#plausibilityGuard.onPersist(effect);
        return this.#write(effect);
      case 'persistSnapshotChunk':
      case 'compact':
      case 'discardSnapshot':
        return this.#write(effect);
      case 'send':
        this.#plausibilityGuard.sent(effect.message);
        return this.#disk.send(effect);
      case 'apply':
        this.#nonVoterFeed.onEntriesCommitted(effect.entries);
        return this.#machine.work(effect);
      case 'restore':
        this.#nonVoterFeed.restored(effect.snapshot.index);
        return this.#machine.work(effect);
      case 'takeSnapshot':
        return this.#machine.work(effect);
      case 'readSnapshot':
      case 'verifySnapshot':
        return readOrVerifySnapshot(this.#options.log.log, effect, this.#currentContext);
      case 'setTimer':
        return this.#currentContext.setTimer(effect.id, effect.atUs, TIMER_MESSAGES[effect.id]);
      case 'cancelTimer':
        return this.#currentContext.cancelTimer(effect.id);
      case 'proposed':
        if (effect.requestId !== RECONFIGURATION_REQUEST_ID) this.#batch.accepted(effect.requestId);
        return;
      case 'proposalRejected':
        if (effect.requestId === RECONFIGURATION_REQUEST_ID) return;
        return this.#batch.recordRejection(effect.requestId, effect.code);
      case 'readReady': {
        const { requestId, index, guarantee } = effect;
        return this.#reads.ready(requestId, { index, guarantee });
      }
      case 'readRejected':
        return this.#reads.onRejected(effect.requestId);
      case 'roleChanged':
        return this.#onRoleChanged(effect);
      case 'configurationChanged':
        return this.#reportStatus();
      case 'transferEnded':
        return this.#leadershipTransfer.ended(
          this.#replicaNameOf(effect.to),
          effect.ok,
          effect.reason,
        );
      case 'halted':
        return this.#onHalted(effect.reason);
    }
  }

  #write(write: RaftWrite): void {
    this.#disk.write(write, (ordinal) =>
      this.#currentContext.completion((outcome) => ({ type: 'written', write, ordinal, outcome })),
    );
  }

  #onWritten({ write, ordinal, outcome }: MessageOf<'written'>): void {
    if (!outcome.ok) return this.#fail(outcome.error);
    const token = this.#disk.onWriteCompleted(write, ordinal);
    if (token !== null) this.#step({ type: 'persisted', token });
  }

  #onRoleChanged({ role, term, leader, reason }: Extract<Effect, { type: 'roleChanged' }>): void {
    this.#leader = leader;
    this.#isBackingOff = false;
    this.#proposals.markAllForResend();
    for (const input of leader === null ? [] : this.#reads.retryRejected()) this.#step(input);
    const { group, report } = this.#options;
    // Without a quorum the pre-vote repeats, up to several times a second.
    if (role !== 'preCandidate' || !this.#isPreCandidate)
      report?.(
        { level: 'debug', group, role, term, leader: this.#leaderName(), reason },
        'the role changed',
      );
    this.#isPreCandidate = role === 'preCandidate';
    this.#scheduleReconfiguration();
    this.#reportStatus();
  }

  #replicaNameOf(id: number): string {
    return this.#statusReporter.hostOf(id) ?? `replica ${id}`;
  }

  #leaderName(): string | null {
    return this.#leader === null ? null : this.#statusReporter.hostOf(this.#leader);
  }

  // ---- the application ----------------------------------------------------------------------------

  #onSnapshotLoaded(snapshot: Snapshot, outcome: Outcome<HashedData>): void {
    if (this.#phase === 'halted') return;
    if (!outcome.ok) return this.#fail(outcome.error);
    if (!this.#machine.restored(snapshot, outcome.value)) {
      const message = `this host's copy of the cluster state is damaged: the file it is saved in does not match its checksum (saved at log entry ${snapshot.index})`;
      return this.#fail(
        new DwcpError('ERR_DWCP_CORRUPT', message, { hint: 'Check the disk for errors.' }),
      );
    }
    if (this.#phase === 'loading') this.#run();
  }

  #onApplied(index: number): void {
    this.#isBackingOff = false;
    if (this.#phase === 'running') this.#step({ type: 'applied', index });
    this.#options.onApplied?.(index);
    if (this.#phase === 'running' && this.#voterRetirement.applied()) this.#reportStatus();
    if (this.#reconfigurer?.takeHostTableChange() !== true) return;
    this.#scheduleReconfiguration();
    this.#sendHostNumbers(this.#replicaNumbers.members());
  }

  // ---- configuration changes --------------------------------------------------------------------

  #scheduleReconfiguration(): void {
    if (this.#reconfigurer === null || this.#leader !== this.#id) return;
    this.#currentContext.setTimer('reconfigure', this.#currentContext.nowUs(), {
      type: 'reconfigure',
    });
  }

  #advanceReconfiguration(context: ReplicaContext): void {
    const { input = null, nextCheckUs = null } =
      this.#reconfigurer?.planNextStep(context.nowUs()) ?? {};
    if (input !== null) this.#step(input);
    if (nextCheckUs !== null) context.setTimer('reconfigure', nextCheckUs, { type: 'reconfigure' });
  }

  #sendHostNumbers(peers: readonly string[]): void {
    const hostNumbersMessage = this.#replicaNumbers.buildHostsMessage(
      this.#options.group,
      this.#machine.appliedIndex,
    );
    if (hostNumbersMessage === null) return;
    for (const peer of peers)
      if (peer !== this.#options.self) this.#options.send(peer, hostNumbersMessage);
  }

  // ---- batching, timeouts, halting --------------------------------------------------------------

  /** After each message, schedules a flush if output is ready, and a tick if requests wait. */
  #scheduleFlushAndTick(context: ReplicaContext): void {
    const isReady =
      this.#batch.count > 0 ||
      (this.#leader !== null && !this.#isBackingOff && this.#proposals.isReady);
    if (
      (isReady || this.#outbox.holds || this.#nonVoterFeed.hasNewEntries) &&
      !this.#isFlushQueued
    ) {
      this.#isFlushQueued = true;
      const done = context.completion<void>(() => FLUSH_MESSAGE);
      context.effect(() => done(succeeded(undefined)));
    }
    if (this.#isTickScheduled || (this.#proposals.count === 0 && this.#reads.count === 0)) return;
    this.#isTickScheduled = true;
    context.setTimer('tick', context.nowUs() + TIMEOUT_POLL_INTERVAL_US, { type: 'tick' });
  }

  #flush(context: ReplicaContext): void {
    this.#isFlushQueued = false;
    if (this.#leader !== null && !this.#isBackingOff)
      this.#sendOwnProposals(this.#leader, this.#proposals.take(context.nowUs()));
    if (this.#batch.count > 0) this.#proposeBatch(context);
    this.#outbox.flush(context);
    if (this.#nonVoterFeed.hasNewEntries) this.#nonVoterFeed.flush();
  }

  #proposeBatch(context: ReplicaContext): void {
    this.#step({ type: 'propose', commands: this.#batch.commands });
    this.#outbox.onProposed(this.#batch.isAllFrom(this.#id), context);
    for (const [origin, rejected] of this.#batch.end()) {
      if (origin === this.#id) this.#onProposalsRejected(rejected);
      else if (origin !== NON_MEMBER_ID) {
        this.#sendTo(origin, encodeRejections(this.#options.group, this.#leader, rejected));
      }
    }
  }

  #sendOwnProposals(leader: number, commands: readonly Command[]): void {
    if (leader === this.#id) {
      for (const command of commands) this.#batch.add(leader, command);
      return;
    }
    for (const envelope of packForwardedCommands(
      this.#options.group,
      commands,
      this.#messageBytesMax,
    )) {
      this.#sendTo(leader, envelope);
    }
    if (commands.length > 0) this.#step(WAKE_INPUT);
  }

  #sendTo(id: number, envelope: dwcp.IEnvelope): void {
    const host = this.#statusReporter.hostOf(id);
    if (host !== null) this.#options.send(host, envelope);
  }

  #tick(context: ReplicaContext): void {
    this.#isTickScheduled = false;
    this.#isBackingOff = false;
    const nowUs = context.nowUs();
    const error = (): DwcpError => noQuorumError(this.#status(context));
    this.#proposals.expire(nowUs, error);
    this.#reads.expire(nowUs, error);
    // Resend unanswered proposals, unless we lead: a leader's own entries cannot get lost.
    if (this.#leader !== this.#id)
      this.#proposals.markForResendIfSentBy(nowUs - this.#proposalResendDelayUs);
    for (const input of this.#reads.retryRejected()) this.#step(input);
  }

  #status(context: ReplicaContext): ReplicaStatus {
    const raft = this.#raft.status();
    const status = this.#statusReporter.status(raft, this.#phase, this.#proposals, context.nowUs());
    const problem = this.#haltReason ?? status.problem;
    return { ...status, ...this.#voterRetirement.status(raft), problem };
  }

  #reportStatus(): void {
    this.#options.onStatus?.(this.#status(this.#currentContext));
  }

  /** Halts the replica after a disk error, because the contents of the disk are now unknown. */
  #fail(error: DwcpError): void {
    this.#step({ type: 'persistFailed', reason: error.message });
  }

  #onHalted(reason: string): void {
    this.#phase = 'halted';
    this.#leader = null;
    this.#haltReason = `this host's consensus service has stopped: ${reason}`;
    for (const timer of ['election', 'heartbeat', 'tick', 'reconfigure'])
      this.#currentContext.cancelTimer(timer);
    this.#failPendingRequests(haltedError(this.#haltReason));
    const { group, report } = this.#options;
    report?.({ level: 'error', group }, this.#haltReason);
    this.#reportStatus();
  }

  #failPendingRequests(error: DwcpError): void {
    this.#proposals.close(error);
    this.#reads.close(error);
    this.#leadershipTransfer.close(error);
  }
}
