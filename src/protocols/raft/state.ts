/**
 * The state that all parts of a Raft replica share, and the helpers that collect a step's effects.
 * The write that each message must wait for is determined at the end of the step.
 */

import type { RandomStream } from '../../ports/random.ts';
import { assert } from '../../util/assert.ts';
import { ConfigurationHistory } from './configuration/history.ts';
import type { Configuration, Entry, LogIndex, Message, ReplicaId, Snapshot, Term } from './data.ts';
import { DiskQueue } from './disk-queue.ts';
import { checkedLimits, checkedTiming } from './limits.ts';
import { type LogPosition, RaftLog } from './log.ts';
import { lostTailEndOf } from './lost-tail.ts';
import { ReadQueue } from './reads/read-queue.ts';
import type { FollowerProgress } from './replication/progress.ts';
import { SnapshotSchedule } from './snapshots/schedule.ts';
import type { Effect, RaftLimits, RaftOptions, RaftTiming, Restored, Role } from './types.ts';

/**
 * What must be on disk before a message is sent. `term`: the current term and vote, so that a
 * replica never acts in a term that it could forget. `all`: every write so far, for vote requests
 * and for acknowledgements of log entries. `none` is only for pre-votes.
 */
export type RequiredDurability = 'none' | 'term' | 'all';

/**
 * Builds the in-memory log from what was on disk. If the stored entries end before the snapshot's
 * index, they are dropped and the log starts after the snapshot.
 */
function restoredLog({ snapshot, compacted, entries }: Restored): RaftLog {
  const base = compacted ?? snapshot;
  const endsBeforeSnapshot = base.index + entries.length < snapshot.index;
  return endsBeforeSnapshot ? new RaftLog(snapshot, []) : new RaftLog(base, entries);
}

/**
 * A partly received snapshot. `bytesIssuedToDisk` have been passed to the disk, but may not be
 * durable.
 */
export interface PartialSnapshot {
  readonly snapshot: Snapshot;
  readonly term: Term;
  /** The leader's heartbeat round in which it offered this snapshot. */
  readonly round: number;
  bytesIssuedToDisk: number;
  /**
   * `verifying` once all bytes have arrived; `installing` once the final disk write is requested.
   */
  phase: 'receiving' | 'verifying' | 'installing';
}

const NO_EFFECTS: readonly Effect[] = Object.freeze([]);

export interface LeadershipTransfer {
  readonly to: ReplicaId;
  readonly deadlineUs: number;
}

export class ReplicaState {
  readonly id: ReplicaId;
  readonly timing: RaftTiming;
  readonly limits: RaftLimits;
  readonly random: RandomStream;
  nowUs = 0;
  isStarted = false;
  haltReason: string | null = null;

  // The current term and its election.
  term: Term;
  vote: ReplicaId | null;
  role: Role = 'follower';
  leader: ReplicaId | null = null;
  readonly votes: Map<ReplicaId, boolean> = new Map();
  /** This election needs every voter's vote, because a log has a corrupt tail. See `lost-tail.ts`. */
  isUnanimousCampaign = false;
  /** The voters in {@link votes} that granted a pre-vote although their log's tail is corrupt. */
  readonly damagedPreVoters: Set<ReplicaId> = new Set();
  readonly voteDamaged: boolean;
  /** The furthest position that the log may have reached before its end was damaged. */
  lostTailEnd: LogPosition | null;

  // The log and its pending disk writes.
  readonly log: RaftLog;
  readonly configurations: ConfigurationHistory;
  commit: LogIndex;
  readonly disk: DiskQueue = new DiskQueue();

  // How far the state machine has applied the log.
  appliedIndex: LogIndex;
  /**
   * The last index passed to the state machine. `applyingBatches` lists the batches that are not applied
   * yet.
   */
  lastApplyingIndex: LogIndex;
  readonly applyingBatches: { index: LogIndex; bytes: number }[] = [];
  applyingBytes = 0;

  // The latest snapshot, and those being read, taken or received.
  snapshot: Snapshot;
  /** Older snapshots that a transfer or the state machine is still reading. */
  readonly pinnedSnapshots: Snapshot[] = [];
  pendingSnapshotIndex: LogIndex | null = null;
  snapshotSchedule: SnapshotSchedule;
  partialSnapshot: PartialSnapshot | null;

  // State that only a follower uses.
  /**
   * The last acknowledgement sent to the leader, kept so as not to repeat it in one heartbeat
   * round.
   */
  lastAcknowledgement: { term: Term; round: number; matchIndex: LogIndex } = {
    term: 0,
    round: 0,
    matchIndex: 0,
  };

  // Election timing.
  /**
   * When this replica last heard from a leader, or restarted. It refuses to vote for other
   * candidates for one election timeout after this. During a rest it is the rest's end.
   */
  lastLeaderContactUs: number = Number.NEGATIVE_INFINITY;
  electionTimeoutUs = 0;
  /** Since its start, this replica has learnt of no leader and no election. */
  isFreshlyStarted = true;
  electionDeadlineUs = 0;
  #electionTimerAtUs: number | null = null;

  // State that only a leader uses.
  readonly peers: Map<ReplicaId, FollowerProgress> = new Map();
  uncommittedBytes = 0;
  leadershipTransfer: LeadershipTransfer | null = null;
  isReadLeaseRevoked = false;
  /** When this leader last had anything to do but heartbeats. */
  lastActivityUs = 0;
  /** When the next heartbeat is due, while this leader rests. */
  quiescenceEndUs: number | null = null;
  readonly reads: ReadQueue;

  #otherEffects: Effect[] = [];
  /** This step's outgoing messages, and what must be durable before each is sent. */
  #outbox: Message[] = [];
  readonly #outboxDurabilities: RequiredDurability[] = [];

  constructor(options: RaftOptions) {
    const { restored } = options;
    const { snapshot, hardState } = restored;
    assert(
      Number.isSafeInteger(options.id) && options.id > 0,
      'a replica id is a positive integer',
    );
    this.id = options.id;
    this.timing = checkedTiming(options.timing);
    this.limits = checkedLimits(options.limits);
    this.random = options.random;
    this.voteDamaged = restored.voteDamaged;
    this.log = restoredLog(restored);
    // An entry is never written before its term, so a stored term below the log's means lost state.
    assert(
      restored.voteDamaged || hardState.term >= this.log.lastTerm,
      "the stored term is at least the log's last term",
    );
    this.term = Math.max(hardState.term, this.log.lastTerm);
    this.vote = this.term === hardState.term ? hardState.vote : null;
    this.configurations = new ConfigurationHistory(snapshot.index, snapshot.configuration);
    this.configurations.recordEntries(restored.entries);
    const knownCommitIndex = Math.max(hardState.commit, snapshot.index, restored.appliedIndex);
    // The log may end before the stored commit index, if its tail was corrupt.
    this.commit = Math.min(knownCommitIndex, this.log.lastIndex);
    assert(restored.appliedIndex >= snapshot.index, 'the state machine holds its snapshot');
    assert(restored.appliedIndex <= this.commit, 'only committed entries were applied');
    this.appliedIndex = restored.appliedIndex;
    this.lastApplyingIndex = restored.appliedIndex;
    this.snapshot = snapshot;
    this.snapshotSchedule = new SnapshotSchedule(
      this.limits,
      restored.entries.filter(({ index }) => index > snapshot.index && index <= this.appliedIndex),
    );
    const { lastIndex: index, lastTerm } = this.log;
    this.lostTailEnd = lostTailEndOf(restored, this.term, { index, term: lastTerm });
    const { partialSnapshot } = restored;
    this.partialSnapshot =
      partialSnapshot === null
        ? null
        : {
            snapshot: partialSnapshot.snapshot,
            term: this.term,
            round: 0,
            bytesIssuedToDisk: partialSnapshot.receivedBytes,
            phase: 'receiving',
          };
    this.reads = new ReadQueue(this.random.below(2 ** 48));
  }

  get configuration(): Configuration {
    return this.configurations.current;
  }
  get hasCommittedInTerm(): boolean {
    return this.log.termAt(this.commit) === this.term;
  }
  /** Whether the oldest pending disk write has taken so long that this replica should not lead. */
  get isDiskStalled(): boolean {
    const oldestWriteIssuedAtUs = this.disk.oldestWriteIssuedAtUs;
    return (
      oldestWriteIssuedAtUs !== null && this.nowUs - oldestWriteIssuedAtUs > this.timing.diskStallUs
    );
  }

  emit(effect: Effect): void {
    this.#otherEffects.push(effect);
  }

  send(message: Message, durability: RequiredDurability): void {
    this.#outbox.push(message);
    this.#outboxDurabilities.push(durability);
  }

  /** Appends entries to the log. A configuration among them takes effect at once. */
  append(entries: readonly Entry[]): void {
    const first = entries[0];
    if (first === undefined) return;
    this.log.append(entries);
    this.disk.onAppended(first.index);
    if (this.configurations.recordEntries(entries)) this.emitConfigurationChanged();
  }

  truncate(index: LogIndex): void {
    assert(index > this.commit, 'committed entries are never truncated');
    this.log.truncate(index);
    this.disk.onTruncated(index);
    if (this.configurations.truncate(index)) this.emitConfigurationChanged();
  }

  emitConfigurationChanged(): void {
    const { current: configuration, currentIndex: index } = this.configurations;
    this.emit({ type: 'configurationChanged', index, configuration });
  }

  setTerm(term: Term, vote: ReplicaId | null): void {
    assert(term > this.term || (term === this.term && this.vote === null), 'a vote is given once');
    this.term = term;
    this.vote = vote;
    this.isFreshlyStarted = false;
    this.disk.markTermDirty();
  }

  changeRole(role: Role, leader: ReplicaId | null, reason: string): void {
    this.role = role;
    this.leader = leader;
    if (leader !== null) this.isFreshlyStarted = false;
    this.emit({ type: 'roleChanged', role, term: this.term, leader, reason });
  }

  /** Picks a new random election timeout, which makes repeated split votes unlikely. */
  randomizeElectionTimeout(): void {
    const { electionUs, promptElectionUs = electionUs } = this.timing;
    const minimumUs = this.isFreshlyStarted ? promptElectionUs : electionUs;
    this.electionTimeoutUs = minimumUs + this.random.below(minimumUs);
    this.postponeElection();
  }

  /**
   * Restarts the election timeout. Usually only the deadline moves, which is cheaper than resetting
   * the timer on every heartbeat. A timer that fires before the deadline sets itself again.
   */
  postponeElection(): void {
    this.electionDeadlineUs = this.nowUs + this.electionTimeoutUs;
    const at = this.#electionTimerAtUs;
    if (at === null || at > this.electionDeadlineUs) this.armElectionTimer();
  }

  armElectionTimer(): void {
    this.#electionTimerAtUs = this.electionDeadlineUs;
    this.emit({ type: 'setTimer', id: 'election', atUs: this.electionDeadlineUs });
  }

  markElectionTimerFired(): void {
    this.#electionTimerAtUs = null;
  }

  begin(nowUs: number): void {
    assert(Number.isSafeInteger(nowUs) && nowUs >= this.nowUs, 'time is a monotonic integer');
    assert(
      this.#otherEffects.length === 0 && this.#outbox.length === 0,
      'the previous step left no effects behind',
    );
    this.nowUs = nowUs;
  }

  /** Returns the step's effects: disk writes first, then messages, then the rest. */
  finish(): readonly Effect[] {
    const others = this.#otherEffects;
    const hasNoWritesOrMessages = !this.disk.hasUnissuedWrites && this.#outbox.length === 0;
    if (hasNoWritesOrMessages && others.length === 0) return NO_EFFECTS;
    this.#otherEffects = [];
    if (hasNoWritesOrMessages) return others;
    const effects: Effect[] = [];
    this.disk.flush(this, effects);
    for (let at = 0; at < this.#outbox.length; at += 1) {
      const after = this.disk.writeTokenToAwait(this.#outboxDurabilities[at] as RequiredDurability);
      effects.push({ type: 'send', after, message: this.#outbox[at] as Message });
    }
    for (const effect of others) effects.push(effect);
    this.#outbox.length = 0;
    this.#outboxDurabilities.length = 0;
    return effects;
  }

  halt(reason: string): readonly Effect[] {
    this.haltReason = reason;
    this.role = 'follower';
    this.leader = null;
    this.#otherEffects = [];
    this.#outbox = [];
    this.#outboxDurabilities.length = 0;
    return [{ type: 'halted', reason }];
  }
}
