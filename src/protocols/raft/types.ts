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
import type {
  Configuration,
  Entry,
  HardState,
  LogIndex,
  Message,
  ReplicaId,
  Snapshot,
  Term,
} from './data.ts';
import type { RaftLimits, RaftTiming } from './limits.ts';

export type * from '../consensus/replica.ts';
export type { RaftLimits, RaftTiming };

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
