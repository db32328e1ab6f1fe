/**
 * Orders the Raft state machine's disk writes. They are issued and completed in the order in which
 * it requested them, and a message is sent only once the write that it depends on is durable.
 */

import type { Message } from '../../protocols/raft/data.ts';
import type { RaftLog, RaftWrite } from '../../protocols/raft/log-storage.ts';
import type { Send } from '../../protocols/raft/types.ts';
import { assert } from '../../util/assert.ts';
import type { Completion } from '../../util/errors.ts';

export class ReplicaDisk {
  readonly #log: RaftLog;
  readonly #transmit: (message: Message) => void;
  /**
   * Outgoing messages that wait for a disk write, in the order in which the Raft state machine
   * emitted them.
   */
  #waitingSends: Send[] = [];
  #requestedWrites = 0;
  #completedWrites = 0;
  #requestedToken = 0;
  #durableToken = 0;

  constructor(log: RaftLog, transmit: (message: Message) => void) {
    this.#log = log;
    this.#transmit = transmit;
  }

  /**
   * Starts a disk write. `completion` builds its callback from the write's sequence number, which
   * the caller must pass to `completed` when the write finishes.
   */
  write(write: RaftWrite, completion: (ordinal: number) => Completion<void>): void {
    if ('token' in write) {
      assert(write.token === this.#requestedToken + 1, `write ${write.token} is the next one`);
      this.#requestedToken = write.token;
    }
    this.#requestedWrites += 1;
    this.#log.write(write, completion(this.#requestedWrites));
  }

  /**
   * Records a finished write and sends the messages that waited for it. Returns the token by which
   * the Raft core identifies the write, or null if it has none.
   */
  completed(write: RaftWrite, ordinal: number): number | null {
    assert(ordinal === this.#completedWrites + 1, `write ${ordinal} completes in order`);
    this.#completedWrites = ordinal;
    if (!('token' in write)) return null;
    this.#durableToken = write.token;
    this.#release();
    return write.token;
  }

  send(send: Send): void {
    if (send.after === null || send.after <= this.#durableToken) this.#transmit(send.message);
    else {
      assert(
        send.after <= this.#requestedToken,
        'a message waits only for a write that was issued',
      );
      this.#waitingSends.push(send);
    }
  }

  #release(): void {
    const held = this.#waitingSends;
    if (held.length === 0) return;
    this.#waitingSends = [];
    for (const send of held) this.send(send);
  }
}
