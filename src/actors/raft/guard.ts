/**
 * Rejects impossible messages, which would otherwise trip an assertion in the core: a reply to a
 * heartbeat round that never began, an acknowledgement of an entry that does not exist, or a second
 * leader in our term.
 */
import type { Message } from '../../protocols/raft/data.ts';
import { isFromLeader } from '../../protocols/raft/receive.ts';
import type { Persist, Restored } from '../../protocols/raft/types.ts';

export class MessagePlausibilityGuard {
  /**
   * The last term in which this replica sent messages as leader. A message from another leader in
   * that term is impossible.
   */
  #lastTermAsLeader = 0;
  /** The latest heartbeat round that this replica started as leader in term `#lastTermAsLeader`. */
  #heartbeatRound = 0;
  #lastIndex: number;

  constructor({ entries, snapshot }: Restored) {
    this.#lastIndex = Math.max(snapshot.index, entries.at(-1)?.index ?? 0);
  }

  onPersist({ entries, snapshot }: Persist): void {
    const last = entries.at(-1)?.index ?? snapshot?.index;
    if (last !== undefined) this.#lastIndex = last;
  }

  sent(message: Message): void {
    if (!isFromLeader(message)) return;
    if (message.term > this.#lastTermAsLeader) {
      this.#lastTermAsLeader = message.term;
      this.#heartbeatRound = 0;
    }
    this.#heartbeatRound = Math.max(this.#heartbeatRound, message.round);
  }

  /** Describes why the message is impossible, or returns null if it is plausible. */
  whyImplausible(message: Message): string | null {
    if (message.term !== this.#lastTermAsLeader) return null;
    if (isFromLeader(message)) return `a second leader in term ${message.term}`;
    switch (message.type) {
      case 'heartbeatReply':
        return this.#whyReplyImplausible(message.round, 0);
      case 'appendReply':
        return this.#whyReplyImplausible(message.round, message.matchIndex ?? 0);
      case 'snapshotReply':
        return this.#whyReplyImplausible(message.round, message.installed ? message.index : 0);
      default:
        return null;
    }
  }

  #whyReplyImplausible(round: number, ackedIndex: number): string | null {
    if (round > this.#heartbeatRound)
      return `a reply to heartbeat round ${round}, which never began`;
    if (ackedIndex > this.#lastIndex)
      return `entry ${ackedIndex}, which is not in the leader's log`;
    return null;
  }
}
