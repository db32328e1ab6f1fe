/** What others say to a member of a PBFT group: the same as to a Raft replica. */
import type { Input, TimerId } from '../../protocols/pbft/types.ts';
import type { Outcome } from '../../util/errors.ts';
import type { ReplicaCommand } from '../consensus/messages.ts';

export type PbftReplicaMessage =
  | ReplicaCommand
  | { readonly type: 'timer'; readonly id: TimerId | 'introduce' | 'patience' }
  /** What the core asked to be done is done, well or not. */
  | { readonly type: 'input'; readonly input: Outcome<Input> }
  /** All that was in the mailbox with the first new proposal has been taken. */
  | { readonly type: 'flush' }
  /** The founders are written down. */
  | { readonly type: 'founded'; readonly outcome: Outcome<void> };
