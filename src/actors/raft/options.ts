/** The options of a Raft replica: its identity, its peers, and its disk and network interfaces. */
import type { dwcp } from '#wire';
import type { Random } from '../../ports/random.ts';
import type { Application, SnapshotHasher } from '../../protocols/consensus/application.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../../protocols/raft/limits.ts';
import type { OpenedRaftLog } from '../../protocols/raft/log-storage.ts';
import type { RaftLimits, RaftTiming } from '../../protocols/raft/types.ts';
import type { LogTail, ReplicaStatus } from '../consensus/messages.ts';

export interface ReplicaOptions {
  /** The consensus group's name, which tells groups on one link apart: `[A-Za-z0-9._-]{1,64}`. */
  readonly group: string;
  readonly self: string;
  /** The initial voters. Must be the same set on every host. */
  readonly members: readonly string[];
  /** This host's replica number. Defaults to its position among `members`. */
  readonly number?: number;
  /** The other hosts' replica numbers, as known when this host was given its own. */
  readonly numbers?: readonly { readonly host: string; readonly number: number }[];
  /**
   * The state machine whose host table defines the voters. If absent, `members` are the fixed
   * voters.
   */
  readonly membershipMachine?: OwnershipMachine;
  /** Closed when the actor stops. */
  readonly log: OpenedRaftLog;
  readonly digest: SnapshotHasher;
  /** The state machine. It must be empty initially, and runs inside this actor. */
  readonly application: Application;
  readonly random: Random;
  /** Drops the envelope if there is no link to `peer`. Must not deliver a reply synchronously. */
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
  readonly timing?: Partial<RaftTiming>;
  readonly limits?: Partial<RaftLimits>;
  readonly proposals?: Partial<ProposalLimits>;
  /** Called when the role, term, leader, voters or phase change. */
  readonly onStatus?: (status: ReplicaStatus) => void;
  /** Receives the function that reads the entries which are not applied yet. */
  readonly registerLogTailReader?: (tail: () => LogTail) => void;
  /** Called after the application has applied committed entries or restored a snapshot. */
  readonly onApplied?: (appliedIndex: number) => void;
  /** Reports events that an operator should see. */
  readonly report?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/**
 * Limits on one host's requests that are waiting for the Raft group. Proposals and reads are
 * counted separately against the limits on waiting requests.
 */
export interface ProposalLimits {
  readonly waiting: number;
  readonly waitingBytes: number;
  /** The limit on bytes sent but not yet applied. Further proposals queue locally. */
  readonly inflightBytes: number;
  /** A proposal that has no answer for this long is sent again. */
  readonly retryUs: number;
}

/**
 * The default Raft limits for a replica. `inflightBytes` is at most half of a control connection's
 * send queue, so that replication does not overflow that queue.
 */
export const REPLICA_LIMITS: RaftLimits = {
  ...DEFAULT_LIMITS,
  messageBytes: 256 << 10,
  inflightBytes: 2 << 20,
  applyingBytes: 1 << 20,
  snapshotChunkBytes: 128 << 10,
};

/** Heartbeats every 50 ms, elections between 150 and 300 ms. */
export const REPLICA_TIMING: RaftTiming = DEFAULT_TIMING;

/** The longest interval between an idle agent's heartbeats. */
const IDLE_HEARTBEAT_MAX_US = 1_000_000;

/**
 * Heartbeats are at least this frequent up to an election timeout of a second. That satisfies a
 * follower whose file still sets 150 ms, which used to be the default.
 */
const COMPATIBLE_HEARTBEAT_US = 100_000;

/**
 * The timing of an agent. The disk timeout scales with the election timeout, because a host that is
 * starved of CPU also sees slow disk writes.
 */
export function timingFor(electionMs: number): RaftTiming {
  const electionUs = electionMs * 1000;
  const scaled = (us: number): number => Math.ceil((us * electionUs) / REPLICA_TIMING.electionUs);
  const heartbeatUs = Math.min(
    scaled(REPLICA_TIMING.heartbeatUs),
    Math.max(COMPATIBLE_HEARTBEAT_US, electionUs / 10),
  );
  const restUs = Math.min(IDLE_HEARTBEAT_MAX_US, scaled(IDLE_HEARTBEAT_MAX_US));
  return {
    electionUs,
    heartbeatUs,
    diskStallUs: scaled(REPLICA_TIMING.diskStallUs),
    ...(restUs >= electionUs && { restUs }),
    ...(electionUs > REPLICA_TIMING.electionUs && { promptElectionUs: REPLICA_TIMING.electionUs }),
  };
}

export const PROPOSAL_LIMITS: ProposalLimits = {
  waiting: 4096,
  waitingBytes: 32 << 20,
  inflightBytes: 1 << 20,
  retryUs: 500_000,
};
