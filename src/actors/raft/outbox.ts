/**
 * Sends a replica's messages in order. An empty append, which only carries the commit index, is
 * delayed until the next flush, because a real append often follows and makes it redundant.
 */
import type { AppendRequest, Message, ReplicaId } from '../../protocols/raft/data.ts';

export class ReplicaOutbox {
  readonly #transmit: (message: Message) => void;
  /**
   * AppendEntries requests without entries, at most one per follower. They are delayed because a
   * request with entries may soon make them redundant.
   */
  readonly #delayedAppends = new Map<ReplicaId, AppendRequest>();

  constructor(transmit: (message: Message) => void) {
    this.#transmit = transmit;
  }

  /** Whether any delayed message is waiting for {@link release}. */
  get holds(): boolean {
    return this.#delayedAppends.size > 0;
  }

  send(message: Message): void {
    const delayedAppend = this.#delayedAppends.get(message.to);
    if (delayedAppend !== undefined) {
      this.#delayedAppends.delete(message.to);
      if (!supersedesDelayedAppend(message, delayedAppend)) this.#transmit(delayedAppend);
    }
    const isEmptyAppend = message.type === 'appendRequest' && message.entries.length === 0;
    if (isEmptyAppend) this.#delayedAppends.set(message.to, message);
    else this.#transmit(message);
  }

  release(): void {
    for (const message of this.#delayedAppends.values()) this.#transmit(message);
    this.#delayedAppends.clear();
  }
}

/**
 * Whether `message` makes the delayed append redundant, as a later append of the same term does.
 */
function supersedesDelayedAppend(message: Message, delayedAppend: AppendRequest): boolean {
  return (
    message.type === 'appendRequest' &&
    message.term === delayedAppend.term &&
    message.previousIndex >= delayedAppend.previousIndex &&
    message.commit >= delayedAppend.commit &&
    message.round >= delayedAppend.round
  );
}
