import type {
  Effect,
  Persist,
  PersistSnapshotChunk,
  Restored,
  Snapshot,
} from '../../protocols/raft/types.ts';
import type { Completion } from '../../util/errors.ts';

/** The writes of a Raft core, which must be performed strictly in order. */
export type RaftWrite =
  | Persist
  | PersistSnapshotChunk
  | Extract<Effect, { readonly type: 'compact' | 'discardSnapshot' }>;

/**
 * The durable half of one replica: its log, hard state and snapshots. Writes begin and complete in
 * call order, and waiting writes share one sync. After one failure all later writes fail: the
 * disk's content is unknown until the replica restarts.
 */
export interface RaftLog {
  write(write: RaftWrite, done: Completion<void>): void;
  /** A snapshot that this replica cut itself; its name, term and configuration are kept with it. */
  saveSnapshot(snapshot: Snapshot, data: Uint8Array, done: Completion<void>): void;
  /** Part of an installed or own snapshot, for a follower that needs it. */
  readSnapshot(
    snapshot: Snapshot,
    offset: number,
    lengthBytes: number,
    done: Completion<Uint8Array>,
  ): void;
  /** Whether the bytes received so far have the digest that names them. */
  verifySnapshot(snapshot: Snapshot, done: Completion<boolean>): void;
  close(done: Completion<void>): void;
}

/** The owner of a log. A directory of another group or member, or in a newer format, is refused. */
export interface RaftLogIdentity {
  readonly group: string;
  readonly replica: number;
}

export interface OpenedRaftLog {
  readonly log: RaftLog;
  readonly restored: Restored;
  /** Absent: all snapshots travel in the messages of Raft. */
  readonly carrier?: SnapshotCarrier;
}

/** The way of a whole snapshot to another host, beside the control channel. A name has one delivery at a time. */
export interface SnapshotCarrier {
  /** Completes when the host `to` holds `data` durably. */
  deliver(to: string, name: string, data: Uint8Array, done: Completion<void>): void;
  /** Takes what the host `from` has delivered, or null. Nothing stays behind of any delivery. */
  collect(from: string, name: string, done: Completion<Uint8Array | null>): void;
}

export type OpenRaftLog = (
  era: number,
  identity: RaftLogIdentity,
  /** The state from which an empty log starts. */
  founding: Restored,
  done: Completion<OpenedRaftLog>,
) => void;
