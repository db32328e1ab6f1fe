/** The encoded records that wait for the link to one host, or for room in its window. */
import { QUEUE_BYTES_MAX, QUEUE_LENGTH_MAX, type Subject } from './types.ts';

export interface QueuedRecord {
  readonly record: Uint8Array;
  /** Null for an answer, whose loss nobody on this host needs to hear of. */
  readonly subject: Subject | null;
  /** The channel's tick count when the record was queued. */
  readonly tick: number;
}

export class SendQueue {
  readonly #queued: QueuedRecord[] = [];
  #bytes = 0;
  /** How much of the first record has been cut off already. */
  #offset = 0;

  get isEmpty(): boolean {
    return this.#queued.length === 0;
  }

  get bytesLeft(): number {
    return this.#bytes - this.#offset;
  }

  /** Returns false if the queue is full. `share` scales its bounds. */
  offer(queued: QueuedRecord, share = 1): boolean {
    const bytes = this.#bytes + queued.record.length;
    if (this.#queued.length >= QUEUE_LENGTH_MAX * share || bytes > QUEUE_BYTES_MAX * share) {
      return false;
    }
    this.#queued.push(queued);
    this.#bytes = bytes;
    return true;
  }

  /** Takes up to `bytesMax` of the first record. The queue must not be empty. */
  takePiece(bytesMax: number): { readonly piece: Uint8Array; readonly isCut: boolean } {
    const { record } = this.#queued[0] as QueuedRecord;
    const piece = record.subarray(this.#offset, this.#offset + bytesMax);
    this.#offset += piece.length;
    const isCut = this.#offset < record.length;
    if (!isCut) this.#remove(1);
    return { piece, isCut };
  }

  /** Removes and returns the records that were queued at or before `tick`. */
  expire(tick: number): readonly QueuedRecord[] {
    const firstUnexpired = this.#queued.findIndex((queued) => queued.tick > tick);
    return firstUnexpired === 0
      ? []
      : this.#remove(firstUnexpired < 0 ? this.#queued.length : firstUnexpired);
  }

  #remove(count: number): readonly QueuedRecord[] {
    const removed =
      count === 1 ? [this.#queued.shift() as QueuedRecord] : this.#queued.splice(0, count);
    for (const { record } of removed) this.#bytes -= record.length;
    this.#offset = 0;
    return removed;
  }
}
