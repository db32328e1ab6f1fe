/**
 * A canonical binary encoding of numbers and strings: equal values give identical bytes on every
 * replica.
 */
import { assert } from '../../util/assert.ts';
import { concatBytes } from '../../util/concat-bytes.ts';
import { getU64, putU64 } from '../consensus/sessions/command.ts';

const U64_BYTES = 8;
const INITIAL_CAPACITY = 256;
const UTF8_BYTES_PER_UTF16_UNIT_MAX = 3;
const utf8Encoder = new TextEncoder();
const utf8Decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/**
 * Names are limited to the maximum length of a file name, because they are also used as file names.
 */
const NAME_BYTES_MAX = 255;

export class ByteWriter {
  #bytes = new Uint8Array(INITIAL_CAPACITY);
  #length = 0;
  /** What precedes `#bytes`. */
  readonly #finishedChunks: Uint8Array[] = [];

  byte(value: number): this {
    const at = this.#reserve(1);
    this.#bytes[at] = value;
    return this;
  }

  number(value: number): this {
    const at = this.#reserve(U64_BYTES);
    putU64(this.#bytes, at, value);
    return this;
  }

  name(text: string): this {
    const at = this.#reserve(1);
    const length = this.#writeUtf8(text);
    assert(length <= NAME_BYTES_MAX, 'a name has at most 255 bytes');
    this.#bytes[at] = length;
    return this;
  }

  /**
   * Writes human-readable text, such as an error message, truncated to the maximum length of a
   * name.
   */
  text(text: string): this {
    const bytes = utf8Encoder.encode(text);
    let end = Math.min(bytes.length, NAME_BYTES_MAX);
    // Do not split a UTF-8 character: its continuation bytes begin with the bits 10.
    while (end < bytes.length && ((bytes[end] ?? 0) & 0xc0) === 0x80) end -= 1;
    return this.byte(end).append(bytes.subarray(0, end));
  }

  /** A text that may be longer than a name, such as a certificate. */
  document(text: string): this {
    const at = this.#reserve(U64_BYTES);
    const length = this.#writeUtf8(text);
    putU64(this.#bytes, at, length);
    return this;
  }

  /** Appends what another writer has finished. */
  append(bytes: Uint8Array): this {
    const at = this.#reserve(bytes.length);
    this.#bytes.set(bytes, at);
    return this;
  }

  /** Like `append`, but without a copy, so `bytes` must never change. */
  appendWithoutCopy(bytes: Uint8Array): this {
    if (this.#length > 0) this.#finishedChunks.push(this.#bytes.slice(0, this.#length));
    this.#length = 0;
    this.#finishedChunks.push(bytes);
    return this;
  }

  list<T>(items: readonly T[], write: (item: T) => void): this {
    this.number(items.length);
    for (const item of items) write(item);
    return this;
  }

  optional<T>(item: T | null, write: (item: T) => void): this {
    this.byte(item === null ? 0 : 1);
    if (item !== null) write(item);
    return this;
  }

  finish(): Uint8Array {
    if (this.#finishedChunks.length > 0) return concatBytes(this.finishInParts());
    return this.#bytes.slice(0, this.#length);
  }

  finishInParts(): readonly Uint8Array[] {
    return [...this.#finishedChunks, this.#bytes.slice(0, this.#length)];
  }

  /** Writes the text without its length, and returns that length in bytes. */
  #writeUtf8(text: string): number {
    const at = this.#reserve(text.length * UTF8_BYTES_PER_UTF16_UNIT_MAX);
    const { written } = utf8Encoder.encodeInto(text, this.#bytes.subarray(at));
    this.#length = at + written;
    return written;
  }

  /** Returns where the bytes begin. It may replace `#bytes`, so call it before reading that. */
  #reserve(count: number): number {
    const at = this.#length;
    this.#length += count;
    if (this.#length > this.#bytes.length) {
      const grownBuffer = new Uint8Array(Math.max(this.#length, 2 * this.#bytes.length));
      grownBuffer.set(this.#bytes);
      this.#bytes = grownBuffer;
    }
    return at;
  }
}

/**
 * Reads untrusted bytes. After the first malformed field, every read returns an empty value and
 * `isWhole` is false.
 */
export class ByteReader {
  readonly #bytes: Uint8Array;
  #readOffset = 0;
  #isMalformed = false;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** True if every read succeeded and no bytes are left. */
  get isWhole(): boolean {
    return !this.#isMalformed && this.#readOffset === this.#bytes.length;
  }

  get isDamaged(): boolean {
    return this.#isMalformed;
  }

  byte(): number {
    const value = this.#bytes[this.#readOffset];
    if (value === undefined) return this.markMalformed(0);
    this.#readOffset += 1;
    return value;
  }

  number(): number {
    const value = getU64(this.#bytes, this.#readOffset);
    if (value === null) return this.markMalformed(0);
    this.#readOffset += U64_BYTES;
    return value;
  }

  flag(): boolean {
    const flag = this.byte();
    return flag > 1 ? this.markMalformed(false) : flag === 1;
  }

  optional<T>(read: () => T): T | null {
    return this.flag() ? read() : null;
  }

  list<T>(read: () => T): T[] {
    const items: T[] = [];
    for (let remaining = this.number(); remaining > 0 && !this.#isMalformed; remaining -= 1)
      items.push(read());
    return items;
  }

  name(): string {
    return this.#readText(this.byte());
  }

  document(): string {
    return this.#readText(this.number());
  }

  /** Passes over a document without decoding it. */
  skipDocument(): void {
    const length = this.number();
    if (this.#readOffset + length > this.#bytes.length) this.markMalformed(null);
    else this.#readOffset += length;
  }

  /** Returns what `read` returns, and a view of the bytes that it consumed. */
  readWithRawBytes<T>(read: () => T): readonly [T, Uint8Array] {
    const from = this.#readOffset;
    return [read(), this.#bytes.subarray(from, this.#readOffset)];
  }

  #readText(length: number): string {
    const ascii = length <= NAME_BYTES_MAX ? this.#tryReadAscii(length) : null;
    if (ascii !== null) return ascii;
    const bytes = this.#bytes.subarray(this.#readOffset, this.#readOffset + length);
    if (bytes.length < length) return this.markMalformed('');
    this.#readOffset += length;
    try {
      return utf8Decoder.decode(bytes);
    } catch {
      return this.markMalformed('');
    }
  }

  /** Null for other text. A snapshot has many names, for which `TextDecoder` is slow to start. */
  #tryReadAscii(length: number): string | null {
    const charCodes = new Array<number>(length);
    for (let at = 0; at < length; at += 1) {
      const code = this.#bytes[this.#readOffset + at];
      if (code === undefined || code >= 0x80) return null;
      charCodes[at] = code;
    }
    this.#readOffset += length;
    return String.fromCharCode(...charCodes);
  }

  markMalformed<T>(fallback: T): T {
    this.#isMalformed = true;
    this.#readOffset = this.#bytes.length;
    return fallback;
  }
}
