/** The encoded records that wait for the link to one host, or for room in its window. */
import { type MessageHeader, QUEUE_BYTES_MAX, QUEUE_LENGTH_MAX } from './types.ts';

export interface QueuedRecord {
  readonly record: Uint8Array;
  /** Null for an answer, whose loss nobody on this host needs to hear of. */
  readonly subject: MessageHeader | null;
  /** The channel's tick count when the record was queued. */
  readonly queuedAtTick: number;
}

export class SendQueue {
  readonly #records: QueuedRecord[] = [];
  #queuedBytes = 0;
  /** How much of the first record has been cut off already. */
  #headSentBytes = 0;

  get isEmpty(): boolean {
    return this.#records.length === 0;
  }

  get unsentBytes(): number {
    return this.#queuedBytes - this.#headSentBytes;
  }

  /** Returns false if the queue is full. `queueLimitMultiplier` scales its bounds. */
  offer(queued: QueuedRecord, queueLimitMultiplier = 1): boolean {
    const bytes = this.#queuedBytes + queued.record.length;
    if (
      this.#records.length >= QUEUE_LENGTH_MAX * queueLimitMultiplier ||
      bytes > QUEUE_BYTES_MAX * queueLimitMultiplier
    ) {
      return false;
    }
    this.#records.push(queued);
    this.#queuedBytes = bytes;
    return true;
  }

  /** Takes up to `bytesMax` of the first record. The queue must not be empty. */
  takePiece(bytesMax: number): { readonly piece: Uint8Array; readonly isCut: boolean } {
    const { record } = this.#records[0] as QueuedRecord;
    const piece = record.subarray(this.#headSentBytes, this.#headSentBytes + bytesMax);
    this.#headSentBytes += piece.length;
    const isRecordUnfinished = this.#headSentBytes < record.length;
    if (!isRecordUnfinished) this.#removeOldest(1);
    return { piece, isCut: isRecordUnfinished };
  }

  /** Removes and returns the records that were queued at or before `queuedThroughTick`. */
  takeExpiredRecords(queuedThroughTick: number): readonly QueuedRecord[] {
    const firstUnexpired = this.#records.findIndex(
      (queued) => queued.queuedAtTick > queuedThroughTick,
    );
    return firstUnexpired === 0
      ? []
      : this.#removeOldest(firstUnexpired < 0 ? this.#records.length : firstUnexpired);
  }

  #removeOldest(count: number): readonly QueuedRecord[] {
    const removed =
      count === 1 ? [this.#records.shift() as QueuedRecord] : this.#records.splice(0, count);
    for (const { record } of removed) this.#queuedBytes -= record.length;
    this.#headSentBytes = 0;
    return removed;
  }
}
