/**
 * Sends a replica's messages in order. An empty append, which only carries the commit index, is
 * delayed until the next flush, because a real append often follows and makes it redundant. While
 * the leader's own host proposes back to back, it waits a little longer for that append, which saves
 * a third of the messages. It never waits after a command of another host, which needs the answer.
 */
import type { AppendRequest, Message, ReplicaId } from '../../protocols/raft/data.ts';
import type { ActorContext } from '../host/system.ts';
import type { ReplicaMessage } from './messages.ts';

type Context = Pick<ActorContext<ReplicaMessage>, 'nowUs' | 'setTimer' | 'cancelTimer'>;

/** A proposal this soon after a commit counts as back to back. It is also the longest wait. */
const BACK_TO_BACK_US = 1_000;

export class ReplicaOutbox {
  readonly #transmit: (message: Message) => void;
  /**
   * AppendEntries requests without entries, at most one per follower. They are delayed because a
   * request with entries may soon make them redundant.
   */
  readonly #delayedAppends = new Map<ReplicaId, AppendRequest>();
  #lastCommitUs = Number.NEGATIVE_INFINITY;
  #nextProposal: 'unlikely' | 'likely' | 'awaited' = 'unlikely';

  constructor(transmit: (message: Message) => void) {
    this.#transmit = transmit;
  }

  /** Whether any delayed message is waiting for {@link flush}. */
  get holds(): boolean {
    return this.#delayedAppends.size > 0 && this.#nextProposal !== 'awaited';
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

  /** Called once the appends of a batch are sent. `isLocal`: all its commands are this host's. */
  onProposed(isLocal: boolean, context: Context): void {
    context.cancelTimer('release');
    this.release();
    if (isLocal && context.nowUs() - this.#lastCommitUs < BACK_TO_BACK_US)
      this.#nextProposal = 'likely';
  }

  flush(context: Context): void {
    if (!this.holds) return;
    this.#lastCommitUs = context.nowUs();
    if (this.#nextProposal === 'unlikely') return this.release();
    this.#nextProposal = 'awaited';
    context.setTimer('release', this.#lastCommitUs + BACK_TO_BACK_US, { type: 'release' });
  }

  release(): void {
    this.#nextProposal = 'unlikely';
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
