/** The messages of the PBFT replica actor. It accepts the same commands as a Raft replica. */
import type { Input, TimerId } from '../../protocols/pbft/types.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';

export type PbftReplicaMessage =
  | ReplicaCommand
  | { readonly type: 'timer'; readonly id: TimerId | 'introduce' | 'patience' }
  /** An effect of the core has succeeded or failed. */
  | { readonly type: 'input'; readonly input: Outcome<Input> }
  /**
   * Queued behind the first new proposal, so that proposals already in the mailbox share a batch.
   */
  | { readonly type: 'flush' }
  /** The initial voters' keys have been persisted. */
  | { readonly type: 'bootstrapped'; readonly outcome: Outcome<void> };
