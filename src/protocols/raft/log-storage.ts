import type { Completion } from '../../util/errors.ts';
import type { Snapshot } from './data.ts';
import type { Effect, Persist, PersistSnapshotChunk, Restored } from './types.ts';

/** The storage writes that the Raft state machine requests. They must be performed in order. */
export type RaftWrite =
  | Persist
  | PersistSnapshotChunk
  | Extract<Effect, { readonly type: 'compact' | 'discardSnapshot' }>;

/**
 * The durable storage of one replica: its log, hard state and snapshots. Writes begin and complete
 * in call order, and queued writes share one sync. After one failure all later writes fail, because
 * the disk's content is unknown until the replica restarts.
 */
export interface RaftLog {
  write(write: RaftWrite, done: Completion<void>): void;
  /**
   * Saves a snapshot that this replica took itself, together with its name, term and configuration.
   */
  saveSnapshot(snapshot: Snapshot, data: Uint8Array, done: Completion<void>): void;
  /** Reads part of a stored snapshot, to send it to a follower. */
  readSnapshot(
    snapshot: Snapshot,
    offset: number,
    lengthBytes: number,
    done: Completion<Uint8Array>,
  ): void;
  /** Checks that the received bytes of a snapshot match the digest in its name. */
  verifySnapshot(snapshot: Snapshot, done: Completion<boolean>): void;
  close(done: Completion<void>): void;
}

/**
 * Identifies whose log this is. A directory of another cluster or replica, or in a newer format, is
 * refused.
 */
export interface RaftLogIdentity {
  readonly group: string;
  readonly replica: number;
}

export interface OpenedRaftLog {
  readonly log: RaftLog;
  readonly restored: Restored;
  /**
   * Sends snapshots to followers over the bulk connections. If absent, they go in Raft messages.
   */
  readonly carrier?: SnapshotCarrier;
}

/**
 * Transfers a whole snapshot to another host, outside the control channel. Only one delivery per
 * name runs at a time.
 */
export interface SnapshotCarrier {
  /** Completes when the host `to` holds `data` durably. */
  deliver(to: string, name: string, data: Uint8Array, done: Completion<void>): void;
  /**
   * Returns the snapshot that host `from` has delivered, or null, and deletes all stored
   * deliveries.
   */
  takeDelivered(from: string, name: string, done: Completion<Uint8Array | null>): void;
}

export type OpenRaftLog = (
  era: number,
  identity: RaftLogIdentity,
  /** The state from which an empty log starts. */
  initialState: Restored,
  done: Completion<OpenedRaftLog>,
) => void;
