/** What Raft replicas store, and the messages that they send to each other. */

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
