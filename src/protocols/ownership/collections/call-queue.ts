/**
 * Queues a host's calls on documents, and groups them into batches in the order of the calls. Only
 * one batch is open at a time. The embedder therefore takes a single place among the host's
 * proposals, and one receipt per host is enough to recognize a repeated batch.
 */

import { COLLECTION_LIMITS, type DocumentWrite } from '../../../ports/ownership/collections.ts';
import { assert } from '../../../util/assert.ts';
import { utf8Length } from '../../../util/utf8.ts';

export const CALL_QUEUE_LIMITS = { calls: 4096, bytes: 16_777_216 } as const;
/** Half of the largest command that both engines accept. */
export const BATCH_BYTES_MAX: number = 128 << 10;

export interface QueuedCall {
  /** Empty for a read, which needs only a batch that begins after the call. */
  readonly writes: readonly DocumentWrite[];
}

export interface Batch<Call> {
  readonly sequence: number;
  readonly calls: readonly Call[];
  readonly writes: readonly DocumentWrite[];
  /** The calls that keep their place in the queue, because the log's format could not take them. */
  readonly deferredCalls: readonly Call[];
}

export class CallQueue<Call extends QueuedCall> {
  /** The calls that are in no batch yet, each with its size in bytes. */
  readonly #bytesByWaitingCall = new Map<Call, number>();
  readonly #isSupported: (writes: readonly DocumentWrite[]) => boolean;
  #waitingBytes = 0;
  #lastBatchSequence = 0;
  #batchInFlight: Batch<Call> | null = null;

  /** The log would refuse a whole batch for one call that its format does not support. */
  constructor(isSupported: (writes: readonly DocumentWrite[]) => boolean = () => true) {
    this.#isSupported = isSupported;
  }

  get isEmpty(): boolean {
    return this.#batchInFlight === null && this.#bytesByWaitingCall.size === 0;
  }

  /** Returns false if the queue is full. */
  add(call: Call): boolean {
    const bytes = bytesOf(call.writes);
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
    const deferredCalls: Call[] = [];
    let batchBytes = 0;
    for (const [call, bytes] of this.#bytesByWaitingCall) {
      if (!this.#isSupported(call.writes)) deferredCalls.push(call);
      if (deferredCalls.length > 0) continue;
      batchBytes += bytes;
      const writeCount = writes.length + call.writes.length;
      if (batchBytes > BATCH_BYTES_MAX || writeCount > COLLECTION_LIMITS.writesPerBatch) break;
      this.withdraw(call);
      calls.push(call);
      writes.push(...call.writes);
    }
    this.#lastBatchSequence += 1;
    return { sequence: this.#lastBatchSequence, calls, writes, deferredCalls };
  }
}

export function fitsIntoBatch(writes: readonly DocumentWrite[]): boolean {
  return writes.length <= COLLECTION_LIMITS.writesPerBatch && bytesOf(writes) <= BATCH_BYTES_MAX;
}

function bytesOf(writes: readonly DocumentWrite[]): number {
  return writes.reduce((sum, { key, text }) => sum + utf8Length(key) + utf8Length(text ?? ''), 0);
}
