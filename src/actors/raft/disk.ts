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
  #sendsAwaitingWrite: Send[] = [];
  #requestedWriteCount = 0;
  #completedWriteCount = 0;
  #lastRequestedWriteToken = 0;
  #lastDurableWriteToken = 0;

  constructor(log: RaftLog, transmit: (message: Message) => void) {
    this.#log = log;
    this.#transmit = transmit;
  }

  /**
   * Starts a disk write. `makeCompletion` builds its callback from the write's sequence number,
   * which the caller must pass to `onWriteCompleted` when the write finishes.
   */
  write(write: RaftWrite, makeCompletion: (ordinal: number) => Completion<void>): void {
    if ('token' in write) {
      assert(
        write.token === this.#lastRequestedWriteToken + 1,
        `write ${write.token} is the next one`,
      );
      this.#lastRequestedWriteToken = write.token;
    }
    this.#requestedWriteCount += 1;
    this.#log.write(write, makeCompletion(this.#requestedWriteCount));
  }

  /**
   * Records a finished write and sends the messages that waited for it. Returns the token by which
   * the Raft core identifies the write, or null if it has none.
   */
  onWriteCompleted(write: RaftWrite, ordinal: number): number | null {
    assert(ordinal === this.#completedWriteCount + 1, `write ${ordinal} completes in order`);
    this.#completedWriteCount = ordinal;
    if (!('token' in write)) return null;
    this.#lastDurableWriteToken = write.token;
    this.#releaseWaitingSends();
    return write.token;
  }

  send(send: Send): void {
    if (send.after === null || send.after <= this.#lastDurableWriteToken)
      this.#transmit(send.message);
    else {
      assert(
        send.after <= this.#lastRequestedWriteToken,
        'a message waits only for a write that was issued',
      );
      this.#sendsAwaitingWrite.push(send);
    }
  }

  #releaseWaitingSends(): void {
    const held = this.#sendsAwaitingWrite;
    if (held.length === 0) return;
    this.#sendsAwaitingWrite = [];
    for (const send of held) this.send(send);
  }
}
