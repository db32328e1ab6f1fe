/**
 * The flow control window of appends in flight to one follower, bounded in messages and in bytes. A
 * full window pauses replication until acknowledgements free it.
 */
import { assert } from '../../../util/assert.ts';
import type { LogIndex } from '../data.ts';

interface InflightAppend {
  readonly lastIndex: LogIndex;
  readonly bytes: number;
}

export class InflightWindow {
  readonly #messagesMax: number;
  readonly #bytesMax: number;
  #appends: InflightAppend[] = [];
  #bytes = 0;

  constructor(messagesMax: number, bytesMax: number) {
    this.#messagesMax = messagesMax;
    this.#bytesMax = bytesMax;
  }

  get messages(): number {
    return this.#appends.length;
  }
  get bytes(): number {
    return this.#bytes;
  }
  get isFull(): boolean {
    return this.messages >= this.#messagesMax || this.#bytes >= this.#bytesMax;
  }
  /**
   * The bytes that may still be sent. Always at least 1, so the last append may exceed the limit.
   */
  get freeBytes(): number {
    return Math.max(1, this.#bytesMax - this.#bytes);
  }

  add(lastIndex: LogIndex, bytes: number): void {
    assert(!this.isFull, 'nothing is added to a full window');
    assert(lastIndex > (this.#appends.at(-1)?.lastIndex ?? 0), 'appends are sent in order');
    this.#appends.push({ lastIndex, bytes });
    this.#bytes += bytes;
  }

  freeThrough(index: LogIndex): void {
    let count = 0;
    for (const append of this.#appends) {
      if (append.lastIndex > index) break;
      this.#bytes -= append.bytes;
      count += 1;
    }
    if (count > 0) this.#appends.splice(0, count);
  }

  clear(): void {
    this.#appends = [];
    this.#bytes = 0;
  }
}
