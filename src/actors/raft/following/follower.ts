/**
 * A follower here is a non-voting host outside the Raft configuration. It reads the committed log
 * through any voter. It accepts the same messages as a replica, so callers need not tell the two
 * apart.
 *
 *   polls a voter -> receives one snapshot -> receives entries as they are committed
 *
 * In a large cluster it reads from a non-voter that joined earlier: see
 * `protocols/membership/upstreams.ts`. A follower keeps no log on disk. After a restart it fetches a
 * snapshot again, and starts nothing until it has one.
 */

import type { dwcp } from '#wire';
import type { Random } from '../../../ports/random.ts';
import type { SnapshotHasher } from '../../../protocols/consensus/application.ts';
import type { OwnershipMachine } from '../../../protocols/ownership/machine.ts';
import type { Command } from '../../../protocols/raft/types.ts';
import { nextAlignedTickUs } from '../../../util/aligned-ticks.ts';
import { failed, succeeded } from '../../../util/errors.ts';
import { noQuorumError, type ReplicaStatus } from '../../consensus/messages.ts';
import { receive } from '../../host/receive.ts';
import type { ActorContext, SpawnOptions } from '../../host/system.ts';
import { failUnreadRequests } from '../../host/unread.ts';
import { packForwardedCommands } from '../batch.ts';
import { ReplicaMachine } from '../machine.ts';
import type { ReplicaMessage } from '../messages.ts';
import { PROPOSAL_LIMITS, REPLICA_LIMITS } from '../options.ts';
import { deadlineUs, makeNonce, ReplicaProposals } from '../proposals.ts';
import { encodeProposals, replicaActorPath } from '../wire.ts';
import { decodeFeedMessage, decodeRaft, type FeedData, type FeedHeader } from '../wire-decode.ts';
import { SnapshotDownload } from './download.ts';
import { notVoterError, replicaReplacedError } from './errors.ts';
import { ReplicaFeed } from './feed.ts';

export interface FollowerOptions {
  readonly self: string;
  /** Null until this host has learned about its cluster. */
  readonly group: string | null;
  readonly digest: SnapshotHasher;
  readonly random: Random;
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
  readonly application: OwnershipMachine;
  /** Reports the initial voters, before the application receives its first snapshot. */
  readonly onInitialVoters: (initialVoters: readonly string[]) => void;
  readonly onStatus: (status: ReplicaStatus) => void;
  readonly onApplied: (appliedIndex: number) => void;
  readonly report?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

type FollowerContext = ActorContext<ReplicaMessage>;

const MAILBOX_LIMIT = 16_384;
const MESSAGE_BYTES_MAX = REPLICA_LIMITS.messageBytes;
/** How often timeouts and retries are checked while this host waits for something. */
const TICK_US = 200_000;
const FEED_POLL_INTERVAL_US = 1_000_000;
/** If the host that supplies the replicated log is silent for this long, switch to another host. */
const UPSTREAM_SILENCE_TIMEOUT_US = 2_500_000;

export function followerActor(options: FollowerOptions): SpawnOptions<Follower, ReplicaMessage> {
  return {
    name: 'follower',
    mailboxLimit: MAILBOX_LIMIT,
    initialState: (context) => new Follower(options, context),
    behavior: receive,
    onStop: (follower) => follower.close(),
    onUnread: failUnreadRequests(replicaReplacedError),
  };
}

class Follower {
  readonly #options: FollowerOptions;
  readonly #proposals: ReplicaProposals;
  readonly #linkedPeers = new Set<string>();
  readonly #randomStream: ReturnType<Random['stream']>;
  #clusterName: string | null;
  #machine: ReplicaMachine | null = null;
  /** Serves the log onward to other non-voting hosts. Null until the first of them asks. */
  #downstreamFeed: ReplicaFeed | null = null;
  /**
   * The host that this follower reads the log from, and when we last polled it and heard from it.
   */
  #upstreamHost: string | null = null;
  #lastFeedRequestUs = Number.NEGATIVE_INFINITY;
  #lastContactUs = Number.NEGATIVE_INFINITY;
  #lastFeedHeader: FeedHeader | null = null;
  #snapshotDownload: SnapshotDownload | null = null;
  #lastReportedStatus = '';

  constructor(options: FollowerOptions, context: FollowerContext) {
    this.#options = options;
    this.#clusterName = options.group;
    const { random } = options;
    this.#randomStream = random.stream('follower');
    this.#proposals = new ReplicaProposals(PROPOSAL_LIMITS, MESSAGE_BYTES_MAX, () =>
      makeNonce((count) => random.bytes(count)),
    );
    if (options.group !== null) this.#machine = this.#newMachine();
    this.#scheduleTick(context, TICK_US);
  }

  receive(message: ReplicaMessage, context: FollowerContext): void {
    switch (message.type) {
      case 'propose': {
        const { command, timeoutMs, done } = message;
        if (this.#proposals.count === 0) this.#scheduleTick(context, TICK_US);
        this.#proposals.add(command, deadlineUs(timeoutMs, context.nowUs()), done);
        return this.#propose(context);
      }
      case 'read':
        return message.done(
          failed(
            notVoterError(
              this.#options.self,
              'serve a read of the cluster state that is guaranteed to be current',
            ),
          ),
        );
      case 'transferLeadership':
        return message.done(
          failed(notVoterError(this.#options.self, 'lead the cluster or transfer its leadership')),
        );
      case 'wake':
        return this.#wakeQuiescentVoters();
      case 'status':
        return message.done(succeeded(this.#status()));
      case 'linkUp':
        this.#linkedPeers.add(message.peer);
        if (this.#upstreamHost === null) this.#requestFeed(context);
        return;
      case 'linkDown':
        this.#linkedPeers.delete(message.peer);
        if (this.#upstreamHost === message.peer) this.#switchUpstreamHost(context);
        return;
      case 'envelope':
        return this.#onEnvelope(message.peer, message.envelope, context);
      case 'tick':
        return this.#tick(context);
      case 'resume':
        if (this.#installSnapshot()) this.#requestFeed(context);
        return this.#reportStatus();
      default:
        return;
    }
  }

  close(): void {
    this.#proposals.close(replicaReplacedError());
  }

  #onEnvelope(peer: string, envelope: dwcp.Envelope, context: FollowerContext): void {
    const { raftFollowed, raftRejections } = envelope;
    if (raftRejections) return this.#proposals.markAllForResend();
    if (!raftFollowed) return this.#serveDownstreamFollower(peer, envelope, context);
    if (peer !== this.#upstreamHost) return;
    const decoded = decodeFeedMessage(raftFollowed);
    if (!decoded.ok) return this.#refuse(peer, decoded.error.message, context);
    const { header, followed: feedData } = decoded.value;
    if (this.#clusterName !== null && header.group !== this.#clusterName) {
      return this.#refuse(peer, `it belongs to cluster ${header.group}`, context);
    }
    // A host that supplies us with the log but is cut off from the leader still sends empty
    // replies. Those do not count as signs of life, so we time out and switch to another host.
    if (header.leader !== null || feedData.type !== 'nothing')
      this.#lastContactUs = context.nowUs();
    if (this.#lastFeedHeader?.leader !== header.leader) this.#proposals.markAllForResend();
    this.#lastFeedHeader = header;
    if (this.#onFeedData(feedData, context)) this.#requestFeed(context);
    this.#propose(context);
    this.#reportStatus();
  }

  /**
   * Handles a reply from the host that supplies the log. Returns true if it brought something new,
   * in which case that host should be asked for more.
   */
  #onFeedData(feedData: FeedData, context: FollowerContext): boolean {
    if (feedData.type === 'founders') {
      this.#machine ??= this.#bootstrap(feedData.founders);
      return true;
    }
    const machine = this.#machine;
    if (feedData.type === 'nothing' || machine === null) return false;
    if (feedData.type === 'state') return this.#onSnapshotChunk(feedData, context);
    const next = machine.appliedIndex + 1;
    const newEntries = feedData.entries.filter(({ index }) => index >= next);
    if (newEntries[0]?.index !== next) return false;
    this.#downstreamFeed?.onEntriesCommitted(newEntries);
    this.#downstreamFeed?.flush();
    machine.work({ type: 'apply', entries: newEntries });
    return true;
  }

  #onSnapshotChunk(chunk: FeedData & { type: 'state' }, context: FollowerContext): boolean {
    const { snapshot } = chunk;
    if (snapshot.index <= (this.#machine?.appliedIndex ?? 0)) return false;
    const isSameSnapshot = this.#snapshotDownload?.snapshot.digest === snapshot.digest;
    if (!isSameSnapshot) this.#snapshotDownload = new SnapshotDownload(snapshot);
    if (!this.#snapshotDownload?.add(chunk.offset, chunk.data)) return !isSameSnapshot;
    if (!this.#snapshotDownload.isComplete) return true;
    this.#snapshotDownload.hash(this.#options.digest, context);
    return this.#installSnapshot();
  }

  /** Restores the state from a snapshot that is complete and hashed. Returns false if it did not. */
  #installSnapshot(): boolean {
    const [state, machine] = [this.#snapshotDownload, this.#machine];
    if (!state?.hashedData || machine === null) return false;
    const { index, digest } = state.snapshot;
    this.#snapshotDownload = null;
    if (index <= machine.appliedIndex) return false;
    if (machine.restored(state.snapshot, state.hashedData)) {
      this.#downstreamFeed?.restored(index);
      return true;
    }
    const what = "received a corrupt snapshot of the cluster's state; requesting it again";
    this.#options.report?.({ digest }, what);
    return false;
  }

  #bootstrap(initialVoters: readonly string[]): ReplicaMachine {
    this.#clusterName = this.#lastFeedHeader?.group ?? '';
    this.#options.onInitialVoters(initialVoters);
    return this.#newMachine();
  }

  #newMachine(): ReplicaMachine {
    const { application } = this.#options;
    const noop = (): void => {};
    return new ReplicaMachine(application, this.#proposals, {
      loadSnapshot: noop,
      saveSnapshot: noop,
      onApplied: (index) => this.#options.onApplied(index),
    });
  }

  #refuse(peer: string, why: string, context: FollowerContext): void {
    this.#options.report?.(
      { peer, code: 'ERR_DWCP_PROTOCOL' },
      `stopped reading the log from a peer: ${why}`,
    );
    this.#switchUpstreamHost(context);
  }

  // ---- serving other followers ------------------------------------------------------------------

  /** Serves the log only to hosts that joined later, so followers can never form a cycle. */
  #serveDownstreamFollower(peer: string, envelope: dwcp.Envelope, context: FollowerContext): void {
    const {
      self,
      application: { hosts },
      digest,
      send,
    } = this.#options;
    const [machine, group, ownHostRecord] = [
      this.#machine,
      this.#lastFeedHeader?.group,
      hosts.get(self),
    ];
    if (machine === null || group === undefined || ownHostRecord === null) return;
    if ((hosts.hostNumberOf(peer) ?? 0) <= ownHostRecord.number) return;
    if (!envelope.raftFollow) {
      const decoded = decodeRaft(envelope, { group, peer: 0, self: ownHostRecord.number });
      if (!decoded.ok || decoded.value?.type !== 'proposals') return;
      const { proposals } = decoded.value;
      return proposals.length === 0
        ? this.#wakeQuiescentVoters()
        : this.#forwardCommands(proposals);
    }
    this.#downstreamFeed ??= new ReplicaFeed(
      {
        group,
        members: hosts.initialVoters,
        digest,
        send,
        encode: () => machine.encode(),
        status: () => ({
          term: this.#lastFeedHeader?.term ?? 0,
          commitIndex: this.#lastFeedHeader?.commit ?? 0,
        }),
        leader: () => this.#lastFeedHeader?.leader ?? null,
      },
      machine.appliedIndex,
    );
    this.#downstreamFeed.onFollowRequest(peer, envelope.raftFollow, context.nowUs());
  }

  // ---- polling ----------------------------------------------------------------------------------

  #tick(context: FollowerContext): void {
    const nowUs = context.nowUs();
    this.#installSnapshot();
    if (this.#upstreamHost !== null && nowUs - this.#lastContactUs > UPSTREAM_SILENCE_TIMEOUT_US)
      this.#switchUpstreamHost(context);
    else if (nowUs >= nextAlignedTickUs(this.#lastFeedRequestUs, FEED_POLL_INTERVAL_US))
      this.#requestFeed(context);
    this.#proposals.expire(nowUs, () => noQuorumError(this.#status()));
    this.#proposals.markForResendIfSentBy(nowUs - PROPOSAL_LIMITS.retryUs);
    this.#propose(context);
    const isWaiting = this.#proposals.count > 0;
    if (isWaiting) this.#wakeQuiescentVoters();
    const isIdleAndInContact =
      !isWaiting &&
      this.#lastContactUs >= nowUs - UPSTREAM_SILENCE_TIMEOUT_US + FEED_POLL_INTERVAL_US;
    this.#scheduleTick(context, isIdleAndInContact ? FEED_POLL_INTERVAL_US : TICK_US);
  }

  /** Commands go straight to the leader. If it is silent, the voters may rest without noticing. */
  #wakeQuiescentVoters(): void {
    if (this.#upstreamHost === null || this.#clusterName === null) return;
    this.#options.send(this.#upstreamHost, encodeProposals(this.#clusterName, [], true));
  }

  #scheduleTick(context: FollowerContext, periodUs: number): void {
    context.setTimer('tick', nextAlignedTickUs(context.nowUs(), periodUs), { type: 'tick' });
  }

  #switchUpstreamHost(context: FollowerContext): void {
    const before = this.#upstreamHost;
    this.#upstreamHost = null;
    this.#lastFeedHeader = null;
    this.#snapshotDownload = null;
    this.#requestFeed(context, before);
    this.#reportStatus();
  }

  #requestFeed(context: FollowerContext, excludedPeer: string | null = null): void {
    const nowUs = context.nowUs();
    if (this.#upstreamHost === null) {
      const others = [...this.#linkedPeers].filter((peer) => peer !== excludedPeer).sort();
      const candidates = others.length === 0 ? [...this.#linkedPeers] : others;
      this.#upstreamHost =
        candidates[this.#randomStream.below(Math.max(1, candidates.length))] ?? null;
      this.#lastContactUs = nowUs;
    }
    if (this.#upstreamHost === null) return;
    this.#lastFeedRequestUs = nowUs;
    const group = this.#clusterName ?? '';
    const path = replicaActorPath(group);
    const raftFollow = {
      group,
      appliedIndex: this.#machine?.appliedIndex ?? 0,
      stateIndex: this.#snapshotDownload?.snapshot.index ?? 0,
      stateBytes: this.#snapshotDownload?.receivedBytes ?? 0,
    };
    this.#options.send(this.#upstreamHost, { from: path, to: path, raftFollow });
  }

  #propose(context: FollowerContext): void {
    if (this.#lastFeedHeader?.leader && this.#machine !== null)
      this.#forwardCommands(this.#proposals.take(context.nowUs()));
  }

  /**
   * Sends commands to the leader if we have a link to it, and otherwise through the host that
   * supplies us with the log.
   */
  #forwardCommands(commands: readonly Command[]): void {
    const leader = this.#lastFeedHeader?.leader ?? null;
    if (leader === null || this.#upstreamHost === null) return;
    const to = this.#linkedPeers.has(leader) ? leader : this.#upstreamHost;
    for (const envelope of packForwardedCommands(
      this.#clusterName ?? '',
      commands,
      MESSAGE_BYTES_MAX,
      true,
    )) {
      this.#options.send(to, envelope);
    }
  }

  // ---- status -----------------------------------------------------------------------------------

  #reportStatus(): void {
    const status = this.#status();
    const { leader, term, voters, problem, snapshotMibReceived } = status;
    const statusJson = JSON.stringify([leader, term, voters, problem, snapshotMibReceived]);
    if (statusJson === this.#lastReportedStatus) return;
    this.#lastReportedStatus = statusJson;
    this.#options.onStatus(status);
  }

  #status(): ReplicaStatus {
    const { self, application } = this.#options;
    const voters = application.hosts.list().filter(({ role }) => role === 'voter');
    const appliedIndex = this.#machine?.appliedIndex ?? 0;
    const { leader = null, term = 0, commit = 0 } = this.#lastFeedHeader ?? {};
    return {
      group: this.#clusterName ?? '',
      self,
      role: 'follower',
      term,
      leader,
      phase: this.#machine === null ? 'loading' : 'running',
      voters: voters.map(({ host }) => host),
      missing: [],
      commitIndex: Math.max(commit, appliedIndex),
      appliedIndex,
      snapshotMibReceived: Math.floor((this.#snapshotDownload?.receivedBytes ?? 0) / 2 ** 20),
      waitingProposalCount: this.#proposals.count,
      problem: this.#describeProblem(),
    };
  }

  #describeProblem(): string | null {
    if (this.#lastFeedHeader === null)
      return 'this host is not a voter, and cannot reach any voter of its cluster';
    if (this.#lastFeedHeader.leader === null) return `${this.#upstreamHost} knows of no leader`;
    return this.#machine === null ? "this host is still receiving the cluster's state" : null;
  }
}
