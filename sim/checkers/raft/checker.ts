/** What a Raft checker is told. It sees the replicas' outputs and disks, never their internal state. */
import type {
  Configuration,
  Entry,
  HardState,
  VoteRequest,
} from '../../../src/protocols/raft/data.ts';

export interface Replica {
  readonly id: number;
  readonly firstIndex: number;
  /** The term of a written entry, durable or not; null for a missing or compacted entry. */
  termAt(index: number): number | null;
}

/** Each hook returns a description of the violation, or null. */
export interface RaftChecker {
  readonly name: string;
  readonly started?: (replica: Replica) => string | null;
  readonly elected?: (leader: Replica, term: number) => string | null;
  readonly wrote?: (replica: Replica, entry: Entry, previousTerm: number) => string | null;
  readonly reportedCommit?: (replica: Replica, commit: number) => string | null;
  readonly applied?: (replica: Replica, entry: Entry) => string | null;
  readonly committed?: (commit: Commit) => string | null;
  /** A replica writes term and vote. `before` is the previous write, or the state found at the start. */
  readonly vowed?: (replica: Replica, before: HardState, after: HardState) => string | null;
  /** A replica sends a vote. `durable` is the term and vote on its disk at that moment. */
  readonly promised?: (replica: Replica, durable: HardState, vote: Vote) => string | null;
  /** A voter whose log ends at `last` grants its vote, which is sent once it is durable. */
  readonly granted?: (voter: Replica, last: LogEnd, request: VoteRequest) => string | null;
  /**
   * A voter grants a new vote. `owedUs` is how long its promise to the previous leader still lasts.
   */
  readonly voted?: (voter: Replica, request: VoteRequest, owedUs: number) => string | null;
  /** A candidate became leader while `written` was the newest membership in its log. */
  readonly won?: (leader: Replica, term: number, written: Configuration) => string | null;
  /** After a step that wrote: the membership that a replica uses, and the newest in its log. */
  readonly counts?: (
    replica: Replica,
    used: Configuration,
    written: Configuration,
  ) => string | null;
  /** A leader answers a read immediately, relying on its lease. */
  readonly leased?: (lease: Lease) => string | null;
  /** A state machine executed a command that it did not recognize as a duplicate. */
  readonly did?: (replica: Replica, index: number, command: string) => string | null;
}

/** A commit that a leader is the first to announce, to its disk, a follower or its state machine. */
export interface Commit {
  readonly leader: Replica;
  /** The leader's term. */
  readonly term: number;
  /** The first and the last newly committed index. */
  readonly from: number;
  readonly through: number;
  /** The membership by which the leader counted. */
  readonly configuration: Configuration;
  readonly isDurableOn: (id: number, index: number, term: number) => boolean;
  readonly candidates: readonly Candidate[];
}

export interface Lease {
  readonly leader: Replica;
  readonly term: number;
  readonly configuration: Configuration;
  /** The index that the read is answered from. */
  readonly index: number;
  /** True if the voter has promised not to vote for another candidate yet. */
  readonly isProtectedBy: (id: number) => boolean;
}

/** A replica's current state or, if it is down, its state when it crashed. */
export interface Candidate {
  readonly replica: Replica;
  readonly configuration: Configuration;
  readonly last: LogEnd;
}

export interface LogEnd {
  readonly index: number;
  readonly term: number;
}

export interface Vote {
  readonly term: number;
  readonly vote: number;
}
