/** A replica's limits and timeouts, their defaults and their validation. */

import { assert } from '../../util/assert.ts';
import { refuseUnknownOptions } from '../../util/input/options.ts';

/** Bounds on a replica's messages, queues and log. Each has a default. */
export interface RaftLimits {
  /** The most entry bytes in one append. */
  readonly messageBytes: number;
  /** The most appends, and bytes, in flight to one follower. */
  readonly inflightMessages: number;
  readonly inflightBytes: number;
  /** Bytes of commands proposed and not committed. */
  readonly uncommittedBytes: number;
  /** Bytes handed to the state machine and not yet applied. */
  readonly applyingBytes: number;
  readonly waitingReads: number;
  readonly snapshotChunkBytes: number;
  /** A snapshot is taken at every index that is a multiple of this. 0 disables all snapshots. */
  readonly snapshotEveryEntries: number;
  /** A snapshot is also taken once the entries since the last one have this size. */
  readonly snapshotEveryBytes: number;
  /** Entries kept below a snapshot, for followers that lag a little. */
  readonly keptTailEntries: number;
  /** The most bytes that those entries may have. */
  readonly keptTailBytes: number;
  /**
   * Above this size the log is compacted even if a follower that is receiving a snapshot needs it.
   */
  readonly logBytes: number;
}

/** The intervals of a replica, in microseconds. Each but the optional ones has a default. */
export interface RaftTiming {
  readonly heartbeatUs: number;
  /** The minimum election timeout. Each actual timeout is random, between this and twice this. */
  readonly electionUs: number;
  /** A write that takes longer makes a leader step down, unless every quorum includes it. */
  readonly diskStallUs: number;
  /**
   * The heartbeat interval while the log is idle. It applies only if every reachable replica sets
   * it. If nothing wakes a replica, a silent leader is replaced up to this much later.
   */
  readonly restUs?: number;
  /**
   * Replaces `electionUs` where there is probably no leader to wait for: after this replica's start,
   * and after the loss of its connection to the leader. Lease reads need the full wait, so with this
   * they are confirmed by a quorum. Set it on all replicas or on none.
   */
  readonly promptElectionUs?: number;
}

export const DEFAULT_LIMITS: RaftLimits = {
  messageBytes: 1 << 20,
  inflightMessages: 256,
  inflightBytes: 8 << 20,
  uncommittedBytes: 64 << 20,
  applyingBytes: 8 << 20,
  waitingReads: 4096,
  snapshotChunkBytes: 256 << 10,
  snapshotEveryEntries: 10_000,
  snapshotEveryBytes: 32 << 20,
  keptTailEntries: 1_000,
  keptTailBytes: 4 << 20,
  logBytes: 256 << 20,
};

export const DEFAULT_TIMING: RaftTiming = {
  heartbeatUs: 50_000,
  electionUs: 150_000,
  diskStallUs: 300_000,
};

const LIMITS_THAT_MAY_BE_ZERO = ['snapshotEveryEntries', 'keptTailEntries', 'keptTailBytes'];

export function checkedLimits(overrides: Partial<RaftLimits> | undefined): RaftLimits {
  refuseUnknownOptions(overrides, Object.keys(DEFAULT_LIMITS));
  const limits = { ...DEFAULT_LIMITS, ...overrides };
  for (const [name, value] of Object.entries(limits)) {
    const minimum = LIMITS_THAT_MAY_BE_ZERO.includes(name) ? 0 : 1;
    assert(
      Number.isSafeInteger(value) && value >= minimum,
      `${name} is an integer of at least ${minimum}`,
    );
  }
  return limits;
}

export function checkedTiming(overrides: Partial<RaftTiming> | undefined): RaftTiming {
  refuseUnknownOptions(overrides, [...Object.keys(DEFAULT_TIMING), 'restUs', 'promptElectionUs']);
  const timing = { ...DEFAULT_TIMING, ...overrides };
  for (const [name, value] of Object.entries(timing)) {
    assert(Number.isSafeInteger(value) && value > 0, `${name} is a positive integer`);
  }
  // A single lost heartbeat must not trigger an election.
  assert(
    timing.electionUs >= 2 * timing.heartbeatUs,
    'the election timeout is at least two heartbeat intervals',
  );
  return timing;
}
