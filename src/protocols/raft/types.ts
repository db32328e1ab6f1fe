/**
 * The inputs and effects of the Raft core, and their durability rules. The core never blocks: the
 * disk, the state machine, timers and other replicas all respond with further inputs.
 *
 *   driver                      core
 *     step({ type: 'message' }) -> persist(token 7), send(after 7), apply, setTimer
 *     write 7 is durable: release the sends after 7, then step({ type: 'persisted', token: 7 })
 */
import type { RandomStream } from '../../ports/random.ts';
import type { ReadGuarantee, Role } from '../consensus/replica.ts';
import type { RaftLimits, RaftTiming } from './limits.ts';

export type * from '../consensus/replica.ts';
export type { RaftLimits, RaftTiming };

/** A replica's id, a positive safe integer. The driver maps ids to host names. */
export type ReplicaId = number;

/** Position in the log; the first entry has 1, and 0 is "before the log". */
export type LogIndex = number;
/** Raft's election counter. A term has at most one leader. */
export type Term = number;

/**
 * A Raft configuration. While `votersOutgoing` is not empty it is joint, and every decision needs a
 * majority of both voter sets. `learnersNext` are outgoing voters that will become learners.
 */
export interface Configuration {
  readonly voters: ReadonlySet<ReplicaId>;
  readonly votersOutgoing: ReadonlySet<ReplicaId>;
  readonly learners: ReadonlySet<ReplicaId>;
  readonly learnersNext: ReadonlySet<ReplicaId>;
  /** The leader proposes to leave the joint configuration as soon as it is committed. */
  readonly autoLeave: boolean;
}

/** An immutable log entry. The pair (index, term) identifies its content on all replicas. */
export type Entry = NoopEntry | CommandEntry | ConfigurationEntry;

/** A new leader's first entry. It lets earlier terms' entries commit (Raft, section 5.4.2). */
export interface NoopEntry {
  readonly kind: 'noop';
  readonly index: LogIndex;
  readonly term: Term;
}

/** A proposed command. */
export interface CommandEntry {
  readonly kind: 'command';
  readonly index: LogIndex;
  readonly term: Term;
  readonly data: Uint8Array;
}

/** Carries the whole new configuration, which takes effect as soon as it is appended. */
export interface ConfigurationEntry {
  readonly kind: 'configuration';
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
}

/** Raft's persistent state. `commit` may lag, because a change of it alone causes no write. */
export interface HardState {
  readonly term: Term;
  readonly vote: ReplicaId | null;
  readonly commit: LogIndex;
}

/**
 * A snapshot's metadata. Snapshots are taken at fixed indexes and encoded canonically, so (index,
 * digest) identifies the same bytes on every replica, and a transfer can resume under a new leader.
 */
export interface Snapshot {
  readonly index: LogIndex;
  readonly term: Term;
  readonly configuration: Configuration;
  readonly sizeBytes: number;
  readonly digest: string;
}

// Messages ---------------------------------------------------------------------------------------

/** What replicas send to each other. The caller encodes and transports it. */
export type Message =
  | PreVoteRequest
  | PreVoteReply
  | VoteRequest
  | VoteReply
  | AppendRequest
  | AppendReply
  | Heartbeat
  | HeartbeatReply
  | SnapshotOffer
  | SnapshotChunk
  | SnapshotReply
  | TimeoutNow
  | ReadIndexRequest
  | ReadIndexReply;

/** The fields of every message. */
export interface Addressed {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly term: Term;
}

/** Asks whether the sender could win an election for `term`. Changes no replica's term. */
export interface PreVoteRequest extends Addressed {
  readonly type: 'preVoteRequest';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
}

/** A grant carries the request's term, a refusal the voter's own. */
export interface PreVoteReply extends Addressed {
  readonly type: 'preVoteReply';
  readonly granted: boolean;
  /** Granted by a voter with a corrupt log tail. It counts only if all voters grant. */
  readonly damaged: boolean;
}

/** A candidate's request for a vote. */
export interface VoteRequest extends Addressed {
  readonly type: 'voteRequest';
  readonly lastIndex: LogIndex;
  readonly lastTerm: Term;
  /** The leader asked for this election, so voters may vote although they just heard from it. */
  readonly transfer: boolean;
  /**
   * The candidate needs every voter's vote to win. That makes it safe for a voter that lost the end
   * of its log to corruption to vote for it.
   */
  readonly unanimous: boolean;
}

/** Grants or refuses a vote. */
export interface VoteReply extends Addressed {
  readonly type: 'voteReply';
  readonly granted: boolean;
}

/** Entries start at `previousIndex + 1`. An empty append is a probe or a commit index update. */
export interface AppendRequest extends Addressed {
  readonly type: 'appendRequest';
  readonly previousIndex: LogIndex;
  readonly previousTerm: Term;
  readonly entries: readonly Entry[];
  readonly commit: LogIndex;
  /** The leader's current heartbeat round. The reply confirms leadership like a heartbeat reply. */
  readonly round: number;
}

/** Accepts or rejects an {@link AppendRequest}. */
export interface AppendReply extends Addressed {
  readonly type: 'appendReply';
  readonly round: number;
  /** The follower's durable log matches the leader's up to this index. Null on rejection. */
  readonly matchIndex: LogIndex | null;
  /**
   * A rejection echoes `previousIndex`, and hints at the last position where the logs may match.
   */
  readonly refused: {
    readonly previousIndex: LogIndex;
    readonly hintIndex: LogIndex;
    readonly hintTerm: Term;
    /** The follower lost synced entries to damage, so its earlier acknowledgements are void. */
    readonly damaged: boolean;
  } | null;
}

/** Keeps a follower from starting an election. */
export interface Heartbeat extends Addressed {
  readonly type: 'heartbeat';
  /** The leader's commit index, capped at the last entry that this follower is known to have. */
  readonly commit: LogIndex;
  readonly round: number;
  /** Announces a rest: if the follower accepts, the next heartbeat may take this long. */
  readonly restUs?: number;
}

/** Confirms the leader for the heartbeat's `round`. */
export interface HeartbeatReply extends Addressed {
  readonly type: 'heartbeatReply';
  /** Round 0 answers no heartbeat. It asks a resting leader or follower to wake. */
  readonly round: number;
  /** Whether the follower accepted a rest. Absent if it never rests. */
  readonly isResting?: boolean;
}

/**
 * Asks how much of this snapshot the follower already has. The reply gives the offset to resume at.
 */
export interface SnapshotOffer extends Addressed {
  readonly type: 'snapshotOffer';
  readonly snapshot: Snapshot;
  readonly round: number;
}

/** The bytes of a snapshot from `offset` on. */
export interface SnapshotChunk extends Addressed {
  readonly type: 'snapshotChunk';
  readonly snapshot: Snapshot;
  readonly offset: number;
  readonly data: Uint8Array;
  readonly round: number;
}

/** Answers a {@link SnapshotOffer} or a {@link SnapshotChunk}. */
export interface SnapshotReply extends Addressed {
  readonly type: 'snapshotReply';
  readonly round: number;
  readonly index: LogIndex;
  readonly digest: string;
  /** How many bytes of the snapshot, counted from its start, the follower has written to disk. */
  readonly receivedBytes: number;
  /** The follower has everything up to `index`, from this snapshot or from its log. */
  readonly installed: boolean;
}

/** Leadership transfer: the receiver starts an election at once, without a pre-vote. */
export interface TimeoutNow extends Addressed {
  readonly type: 'timeoutNow';
}

/**
 * A follower's request for a read index. `incarnation` filters out replies from before a restart.
 */
export interface ReadIndexRequest extends Addressed {
  readonly type: 'readIndexRequest';
  readonly incarnation: number;
  readonly requestId: number;
}

/** The leader's answer to a {@link ReadIndexRequest}. */
export interface ReadIndexReply extends Addressed {
  readonly type: 'readIndexReply';
  readonly incarnation: number;
  readonly requestId: number;
  /** The read index. Null if the sender is no longer the leader, or has too many reads waiting. */
  readonly index: LogIndex | null;
}

// Inputs -----------------------------------------------------------------------------------------

/** `simple` changes at most one voter. Larger changes need `enterJoint`, and then `leaveJoint`. */
export type ConfigurationMode = 'simple' | 'enterJoint' | 'leaveJoint';

/**
 * One change to the membership. `update` is for a member whose address changed: it adds a log
 * entry, but leaves the voters and learners as they are.
 */
export interface ConfigurationChange {
  readonly op: 'addVoter' | 'addLearner' | 'remove' | 'update';
  readonly id: ReplicaId;
}

/** Setting a timer replaces any pending timer with the same id. */
export type TimerId = 'election' | 'heartbeat';

/** `nowUs` is this host's monotonic clock (CLOCK_BOOTTIME), in integer microseconds. */
export type Timed<T> = T & { readonly nowUs: number };

/** Everything that can happen to a replica. */
export type Input =
  /** Must be the first input, and is given exactly once. */
  | { readonly type: 'start' }
  | { readonly type: 'message'; readonly message: Message }
  | { readonly type: 'timer'; readonly id: TimerId }
  /** Answered per command by `proposed` or `proposalRejected`, in this step. */
  | { readonly type: 'propose'; readonly commands: readonly Command[] }
  | {
      readonly type: 'changeConfiguration';
      readonly requestId: number;
      readonly mode: ConfigurationMode;
      readonly changes: readonly ConfigurationChange[];
      readonly autoLeave: boolean;
    }
  /** Answered by `transferEnded`. */
  | { readonly type: 'transferLeadership'; readonly to: ReplicaId }
  /** Answered by `readReady` or `readRejected`. `requestId` is unique among the waiting reads. */
  | { readonly type: 'read'; readonly requestId: number; readonly guarantee: ReadGuarantee }
  /** All disk writes up to and including the write numbered `token` are durable. */
  | { readonly type: 'persisted'; readonly token: number }
  /** A write or its fdatasync failed. The disk's contents are unknown, so the replica halts. */
  | { readonly type: 'persistFailed'; readonly reason: string }
  /** The state machine has taken all entries (or the restored snapshot) up to `index`. */
  | { readonly type: 'applied'; readonly index: LogIndex }
  /** Answers `takeSnapshot`; the snapshot is durable. */
  | {
      readonly type: 'snapshotTaken';
      readonly index: LogIndex;
      readonly sizeBytes: number;
      readonly digest: string;
    }
  | { readonly type: 'snapshotFailed'; readonly index: LogIndex }
  /**
   * The result of a `readSnapshot` effect. `data` is null if the read failed, and the snapshot
   * transfer then starts again later.
   */
  | {
      readonly type: 'snapshotRead';
      readonly to: ReplicaId;
      readonly index: LogIndex;
      readonly digest: string;
      readonly offset: number;
      readonly data: Uint8Array | null;
    }
  /** Answers `verifySnapshot`: whether the received bytes match the snapshot's digest. */
  | { readonly type: 'snapshotVerified'; readonly digest: string; readonly ok: boolean }
  /** The link to a replica broke, so messages in flight are lost. */
  | { readonly type: 'unreachable'; readonly id: ReplicaId }
  /** Starts an election now, at bootstrap or on an operator's request. Still runs a pre-vote. */
  | { readonly type: 'campaign' }
  /** Ends a rest. Give it to a follower when a command is forwarded to its leader. */
  | { readonly type: 'wake' };

/** Bytes to append to the log. The effect that answers the proposal has the same `requestId`. */
export interface Command {
  readonly requestId: number;
  readonly data: Uint8Array;
}

// Effects ----------------------------------------------------------------------------------------

/**
 * Effects must be started in order. `persist`, `persistSnapshotChunk`, `compact` and
 * `discardSnapshot` share one strictly ordered queue, and one `persisted` may cover several tokens.
 * `apply`, `restore` and `takeSnapshot` go to the state machine, also strictly in order.
 */
export type Effect =
  | Persist
  | PersistSnapshotChunk
  | Send
  | Apply
  | { readonly type: 'restore'; readonly snapshot: Snapshot }
  /**
   * Takes a snapshot at exactly `index`, including all earlier applies. The term and configuration
   * must be stored with it, so that a restarted replica knows its membership.
   */
  | {
      readonly type: 'takeSnapshot';
      readonly index: LogIndex;
      readonly term: Term;
      readonly configuration: Configuration;
    }
  /**
   * The log up to `throughIndex` may be deleted. The durable snapshot at `snapshotIndex` covers it.
   */
  | {
      readonly type: 'compact';
      readonly throughIndex: LogIndex;
      readonly throughTerm: Term;
      readonly snapshotIndex: LogIndex;
    }
  /** Deletes a snapshot file: if `received`, one being received from a leader, else a local one. */
  | { readonly type: 'discardSnapshot'; readonly snapshot: Snapshot; readonly received: boolean }
  | {
      readonly type: 'readSnapshot';
      readonly to: ReplicaId;
      readonly snapshot: Snapshot;
      readonly offset: number;
      readonly lengthBytes: number;
    }
  | { readonly type: 'verifySnapshot'; readonly snapshot: Snapshot }
  | { readonly type: 'setTimer'; readonly id: TimerId; readonly atUs: number }
  | { readonly type: 'cancelTimer'; readonly id: TimerId }
  | {
      readonly type: 'proposed';
      readonly requestId: number;
      readonly index: LogIndex;
      readonly term: Term;
    }
  | {
      readonly type: 'proposalRejected';
      readonly requestId: number;
      readonly code: RejectionCode;
      readonly leader: ReplicaId | null;
    }
  /** The state machine may be read now: it is at `index` or later. */
  | {
      readonly type: 'readReady';
      readonly requestId: number;
      readonly index: LogIndex;
      /** The guarantee actually given: a lease read may have fallen back to `linearizable`. */
      readonly guarantee: ReadGuarantee['kind'];
    }
  | {
      readonly type: 'readRejected';
      readonly requestId: number;
      readonly code: RejectionCode;
      readonly leader: ReplicaId | null;
    }
  | {
      readonly type: 'roleChanged';
      readonly role: Role;
      readonly term: Term;
      readonly leader: ReplicaId | null;
      readonly reason: string;
    }
  /** A new configuration is in effect. It is not committed until an `apply` includes its entry. */
  | {
      readonly type: 'configurationChanged';
      readonly index: LogIndex;
      readonly configuration: Configuration;
    }
  | {
      readonly type: 'transferEnded';
      readonly to: ReplicaId;
      readonly ok: boolean;
      readonly reason: string;
    }
  /** The replica has stopped and emits nothing more. Restart it from the disk's actual contents. */
  | { readonly type: 'halted'; readonly reason: string };

/**
 * One atomic write. After a crash it is complete or absent, and no later write survives without it.
 */
export interface Persist {
  readonly type: 'persist';
  readonly token: number;
  readonly hardState: HardState;
  /** Entries to write. They replace all stored entries from the first one's index onward. */
  readonly entries: readonly Entry[];
  /**
   * If set, a snapshot from the leader that replaces the stored state and log. `entries` follow it.
   */
  readonly snapshot: Snapshot | null;
}

/** Writes part of a snapshot that is arriving from the leader. */
export interface PersistSnapshotChunk {
  readonly type: 'persistSnapshotChunk';
  readonly token: number;
  readonly snapshot: Snapshot;
  /** The position of `data` in the snapshot file. Writing at offset 0 starts the file over. */
  readonly offset: number;
  readonly data: Uint8Array;
}

/**
 * Send only once write `after` is durable (null: at once). May be lost, duplicated or reordered.
 */
export interface Send {
  readonly type: 'send';
  readonly after: number | null;
  readonly message: Message;
}

/**
 * Passes consecutive committed, locally durable entries to the state machine. The caller must
 * answer with an `applied` input.
 */
export interface Apply {
  readonly type: 'apply';
  readonly entries: readonly Entry[];
}

/** Why a proposal or a read was rejected. */
export type RejectionCode =
  | 'notLeader'
  | 'transferring' // leadership is being handed over
  | 'uncommittedLimit' // too many bytes wait for a majority: come back later
  | 'tooLarge' // one command above the limit of a message
  | 'tooManyReads'
  | 'changePending' // a configuration change is in the log and not yet committed
  | 'noCommitInTerm' // a new leader has not committed an entry of its own term yet
  | 'leaderChanged' // the read's leader is gone; ask again
  | 'halted'
  | ConfigurationRejectionCode;

/** The reasons for which `changeConfiguration` is rejected. */
export type ConfigurationRejectionCode =
  | 'alreadyJoint'
  | 'notJoint'
  | 'noVoters'
  | 'notSimple' // more than one voter would differ: use a joint change
  | 'changesOnLeave'
  | 'badId';

// Construction and view --------------------------------------------------------------------------

/** The disk's contents at start. */
export interface Restored {
  readonly hardState: HardState;
  /**
   * The snapshot that the log follows. A new cluster's voters start with one at index 0, which
   * holds the bootstrap configuration.
   */
  readonly snapshot: Snapshot;
  /**
   * The stored entries, without gaps. They start right after the snapshot, or earlier if some
   * entries that it covers were kept for lagging followers.
   */
  readonly entries: readonly Entry[];
  /** The position just before `entries`, if they start before the end of the snapshot. */
  readonly compacted: { readonly index: LogIndex; readonly term: Term } | null;
  /** The last index that the state machine holds; at least the snapshot's index. */
  readonly appliedIndex: LogIndex;
  /** A partly received snapshot, whose transfer resumes from here. */
  readonly partialSnapshot: { readonly snapshot: Snapshot; readonly receivedBytes: number } | null;
  /**
   * Set if the end of the log was corrupt: entries up to this index may have been acknowledged and
   * lost. Until a leader resends them, this replica runs for election, or votes for a candidate
   * that lacks them, only in an election that needs every voter's vote.
   */
  readonly damagedIndex: LogIndex | null;
  /**
   * The highest term that the entry at `damagedIndex` may have had. Defaults to the stored term.
   */
  readonly damagedTerm?: Term;
  /** The stored term or vote is corrupt, so this replica must never vote again. */
  readonly voteDamaged: boolean;
}

/** The options of {@link createRaft}. */
export interface RaftOptions {
  readonly id: ReplicaId;
  readonly restored: Restored;
  readonly random: RandomStream;
  readonly timing?: Partial<RaftTiming>;
  readonly limits?: Partial<RaftLimits>;
}

/** The leader's view of one follower. */
export interface PeerStatus {
  readonly id: ReplicaId;
  readonly state: 'probe' | 'replicate' | 'snapshot';
  readonly matchIndex: LogIndex;
  readonly nextIndex: LogIndex;
  readonly inflightMessages: number;
  readonly inflightBytes: number;
  readonly lastContactUs: number | null;
  readonly snapshotBytesAcknowledged: number;
}

/** A replica's current state, for inspection. */
export interface RaftStatus {
  readonly id: ReplicaId;
  readonly role: Role;
  readonly term: Term;
  readonly vote: ReplicaId | null;
  readonly leader: ReplicaId | null;
  readonly configuration: Configuration;
  readonly configurationIndex: LogIndex;
  readonly firstIndex: LogIndex;
  readonly lastIndex: LogIndex;
  readonly stableIndex: LogIndex;
  readonly commitIndex: LogIndex;
  readonly appliedIndex: LogIndex;
  readonly snapshot: Snapshot;
  readonly uncommittedBytes: number;
  /** The replication progress of each follower. Empty unless this replica is the leader. */
  readonly peers: readonly PeerStatus[];
  readonly transferTo: ReplicaId | null;
  readonly halted: string | null;
}

/**
 * One replica. `step` takes an input and returns the effects to perform. It never blocks: the disk,
 * the state machine, timers and other replicas all respond with further inputs.
 */
export interface Raft {
  readonly step: (input: Timed<Input>) => readonly Effect[];
  readonly status: () => RaftStatus;
}
