/** The options of a replica: its identity, its peers and its ports. */
import type { dwcp } from '#wire';
import type { OpenedRaftLog } from '../../ports/group/raft-log.ts';
import type { Random } from '../../ports/random.ts';
import type { Application, SnapshotDigest } from '../../protocols/consensus/application.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../../protocols/raft/limits.ts';
import type { RaftLimits, RaftTiming } from '../../protocols/raft/types.ts';
import type { ReplicaStatus } from '../consensus/messages.ts';

export interface ReplicaOptions {
  /** Tells groups apart on one link: `[A-Za-z0-9._-]{1,64}`. */
  readonly group: string;
  readonly self: string;
  /** The hosts that founded the group; the same set everywhere. */
  readonly members: readonly string[];
  /** This host's number in the group; absent: its place among `members`. */
  readonly number?: number;
  /** Whose other numbers are, as far as this host was told when it got its own. */
  readonly numbers?: readonly { readonly host: string; readonly number: number }[];
  /** The application where it says who votes; absent: `members` do, for good. */
  readonly seating?: OwnershipMachine;
  /** Closed when the actor stops. */
  readonly log: OpenedRaftLog;
  readonly digest: SnapshotDigest;
  /** Executed in this actor's turns, and empty when it is given. */
  readonly application: Application;
  readonly random: Random;
  /** An envelope is lost while there is no link to `peer`. No answer comes inside the call. */
  readonly send: (peer: string, envelope: dwcp.IEnvelope) => void;
  readonly timing?: Partial<RaftTiming>;
  readonly limits?: Partial<RaftLimits>;
  readonly proposals?: Partial<ProposalLimits>;
  /** After role, term, leader, voters or phase changed. */
  readonly onStatus?: (status: ReplicaStatus) => void;
  /** After the application took what was committed, or a snapshot. */
  readonly onApplied?: (appliedIndex: number) => void;
  /** Reports events that an operator should see. */
  readonly report?: (fields: Readonly<Record<string, unknown>>, message: string) => void;
}

/** Limits on one host's waiting requests. The first two count proposals and reads separately. */
export interface ProposalLimits {
  readonly waiting: number;
  readonly waitingBytes: number;
  /** Sent and not yet applied; the rest waits here instead of on the way. */
  readonly inflightBytes: number;
  /** A proposal that has no answer for this long is sent again. */
  readonly retryUs: number;
}

/** The bytes in flight on two links, one way, must fit the queue of a control channel. */
export const REPLICA_LIMITS: RaftLimits = {
  ...DEFAULT_LIMITS,
  messageBytes: 256 << 10,
  inflightBytes: 2 << 20,
  snapshotChunkBytes: 128 << 10,
};

/** Heartbeats every 50 ms, elections between 150 and 300 ms. */
export const REPLICA_TIMING: RaftTiming = DEFAULT_TIMING;

/** The same proportions for hosts that are kept waiting for longer: whoever waits for its processor waits for its disk. */
export function timingFor(electionMs: number): RaftTiming {
  const times = (electionMs * 1000) / REPLICA_TIMING.electionUs;
  const scaled = Object.entries(REPLICA_TIMING).map(([name, us]) => [name, Math.ceil(us * times)]);
  return Object.fromEntries(scaled) as RaftTiming;
}

export const PROPOSAL_LIMITS: ProposalLimits = {
  waiting: 4096,
  waitingBytes: 32 << 20,
  inflightBytes: 1 << 20,
  retryUs: 500_000,
};
