/**
 * Queues a host's calls on documents, and groups them into batches in the order of the calls. Only
 * one batch is open at a time. The embedder therefore takes a single place among the host's
 * proposals, and one receipt per host is enough to recognize a repeated batch.
 */

import { COLLECTION_LIMITS, type DocumentWrite } from '../../../ports/ownership/collections.ts';
import { assert } from '../../../util/assert.ts';
import { utf8Length } from '../bytes.ts';

export const CALL_QUEUE_LIMITS = { calls: 4096, bytes: 16_777_216 } as const;
/** Half of the largest command that both engines accept. */
const BATCH_BYTES_MAX = 128 << 10;

export interface QueuedCall {
  /** Null for a read. It needs only a batch that is proposed after the call. */
  readonly write: DocumentWrite | null;
}

export interface Batch<Call> {
  readonly sequence: number;
  readonly calls: readonly Call[];
  readonly writes: readonly DocumentWrite[];
  /** The guarded writes that keep their place in the queue, because the log had no leases. */
  readonly callsAwaitingLeaseSupport: readonly Call[];
}

export class CallQueue<Call extends QueuedCall> {
  /** The calls that are in no batch yet, each with its size in bytes. */
  readonly #bytesByWaitingCall = new Map<Call, number>();
  readonly #areLeasesEnabled: () => boolean;
  #waitingBytes = 0;
  #lastBatchSequence = 0;
  #batchInFlight: Batch<Call> | null = null;

  /** A log without leases would refuse a whole batch for one guarded write. */
  constructor(areLeasesEnabled: () => boolean = () => true) {
    this.#areLeasesEnabled = areLeasesEnabled;
  }

  get isEmpty(): boolean {
    return this.#batchInFlight === null && this.#bytesByWaitingCall.size === 0;
  }

  /** Returns false if the queue is full. */
  add(call: Call): boolean {
    const { key = '', text } = call.write ?? {};
    const bytes = utf8Length(key) + utf8Length(text ?? '');
    const isFull =
      this.#bytesByWaitingCall.size >= CALL_QUEUE_LIMITS.calls ||
      this.#waitingBytes + bytes > CALL_QUEUE_LIMITS.bytes;
    if (isFull) return false;
    this.#bytesByWaitingCall.set(call, bytes);
    this.#waitingBytes += bytes;
    return true;
  }

  /** Has no effect on a call that is already in a batch. */
  withdraw(call: Call): void {
    this.#waitingBytes -= this.#bytesByWaitingCall.get(call) ?? 0;
    this.#bytesByWaitingCall.delete(call);
  }

  /** The batch to propose. It stays the same until `close`. */
  open(): Batch<Call> {
    assert(!this.isEmpty, 'a batch has a call');
    this.#batchInFlight ??= this.#takeNextBatch();
    return this.#batchInFlight;
  }

  close(): void {
    assert(this.#batchInFlight !== null, 'only an open batch is closed');
    this.#batchInFlight = null;
  }

  #takeNextBatch(): Batch<Call> {
    const calls: Call[] = [];
    const writes: DocumentWrite[] = [];
    const callsAwaitingLeaseSupport = this.#areLeasesEnabled()
      ? []
      : [...this.#bytesByWaitingCall.keys()].filter(({ write }) => write?.ifHeld !== undefined);
    let batchBytes = 0;
    for (const [call, bytes] of this.#bytesByWaitingCall) {
      if (call === callsAwaitingLeaseSupport[0]) break;
      batchBytes += bytes;
      if (batchBytes > BATCH_BYTES_MAX || writes.length === COLLECTION_LIMITS.writesPerBatch) break;
      this.withdraw(call);
      calls.push(call);
      if (call.write !== null) writes.push(call.write);
    }
    this.#lastBatchSequence += 1;
    return { sequence: this.#lastBatchSequence, calls, writes, callsAwaitingLeaseSupport };
  }
}
