/** The messages of a PBFT member. The commands are those of a Raft replica. */
import type { Input, TimerId } from '../../protocols/pbft/types.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';

export type PbftReplicaMessage =
  | ReplicaCommand
  | { readonly type: 'timer'; readonly id: TimerId | 'introduce' | 'patience' }
  /** An effect of the core has succeeded or failed. */
  | { readonly type: 'input'; readonly input: Outcome<Input> }
  /** All that was in the mailbox with the first new proposal has been taken. */
  | { readonly type: 'flush' }
  /** The founders are written down. */
  | { readonly type: 'founded'; readonly outcome: Outcome<void> };
