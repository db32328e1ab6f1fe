/** The messages of the PBFT replica actor. It accepts the same commands as a Raft replica. */
import type { Input, TimerId } from '../../protocols/pbft/types.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';

export type PbftReplicaMessage =
  | ReplicaCommand
  | { readonly type: 'timer'; readonly id: TimerId | 'introduce' | 'deadlines' }
  /** The result of a signing, verification or disk write that the PBFT state machine asked for. */
  | { readonly type: 'input'; readonly input: Outcome<Input> }
  /**
   * Submits the pending proposals. This message is queued when the first one arrives, so all
   * proposals already in the mailbox go into the same batch.
   */
  | { readonly type: 'flush' }
  /** The initial voters' keys have been persisted. */
  | { readonly type: 'bootstrapped'; readonly outcome: Outcome<void> };
