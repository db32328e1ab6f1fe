/** The mailbox of a Raft replica: the commands that every engine takes, and Raft's own completions. */

import type { HashedData } from '../../protocols/consensus/hashing.ts';
import type { Snapshot } from '../../protocols/raft/data.ts';
import type { RaftWrite } from '../../protocols/raft/log-storage.ts';
import type { Input, TimerId } from '../../protocols/raft/types.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';

export type ReplicaMessage = ReplicaCommand | ReplicaInternalMessage;

/** The timers and completions that a replica asked for. */
export type ReplicaInternalMessage =
  /**
   * Queued behind the messages already in the mailbox, so that their proposals and replies are
   * batched.
   */
  | { readonly type: 'flush' }
  /** Sends the commit index, which has waited in vain for the next append. */
  | { readonly type: 'release' }
  | { readonly type: 'tick' }
  /** Goes on with the state machine's work: after a pause, or once a follower has hashed a snapshot. */
  | { readonly type: 'resume' }
  | { readonly type: 'timer'; readonly id: TimerId }
  /** Makes the leader check that the Raft configuration matches the cluster's list of hosts. */
  | { readonly type: 'reconfigure' }
  | {
      readonly type: 'written';
      readonly write: RaftWrite;
      readonly ordinal: number;
      readonly outcome: Outcome<void>;
    }
  /** A snapshot has been read from disk, and the application can be restored from it. */
  | {
      readonly type: 'loaded';
      readonly snapshot: Snapshot;
      readonly outcome: Outcome<HashedData>;
    }
  /** The result of any other I/O that the Raft state machine requested, to be fed back into it. */
  | { readonly type: 'input'; readonly input: Input };

export const FLUSH_MESSAGE: ReplicaMessage = { type: 'flush' };
export const WAKE_INPUT: Input = { type: 'wake' };
export const TIMER_MESSAGES: Readonly<Record<TimerId, ReplicaMessage>> = {
  election: { type: 'timer', id: 'election' },
  heartbeat: { type: 'timer', id: 'heartbeat' },
};
