/**
 * A canonical binary encoding of numbers and strings: equal values give identical bytes on every
 * replica.
 */
import { assert } from '../../util/assert.ts';
import { getU64, putU64 } from '../consensus/sessions/command.ts';
import { joined } from '../consensus/sessions/table.ts';

const U64_BYTES = 8;
const utf8 = new TextEncoder();
const fromUtf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
/**
 * Names are limited to the maximum length of a file name, because they are also used as file names.
 */
const NAME_BYTES_MAX = 255;

export function utf8Length(text: string): number {
  return utf8.encode(text).length;
}

export class ByteWriter {
  readonly #parts: Uint8Array[] = [];

  byte(value: number): this {
    this.#parts.push(Uint8Array.of(value));
    return this;
  }

  number(value: number): this {
    const bytes = new Uint8Array(U64_BYTES);
    putU64(bytes, 0, value);
    this.#parts.push(bytes);
    return this;
  }

  name(text: string): this {
    const bytes = utf8.encode(text);
    assert(bytes.length <= NAME_BYTES_MAX, `a name of ${bytes.length} bytes`);
    this.#parts.push(Uint8Array.of(bytes.length), bytes);
    return this;
  }

  /**
   * Writes human-readable text, such as an error message, truncated to the maximum length of a
   * name.
   */
  text(text: string): this {
    const bytes = utf8.encode(text);
    let end = Math.min(bytes.length, NAME_BYTES_MAX);
    // Do not split a UTF-8 character: its continuation bytes begin with the bits 10.
    while (end < bytes.length && ((bytes[end] ?? 0) & 0xc0) === 0x80) end -= 1;
    this.#parts.push(Uint8Array.of(end), bytes.slice(0, end));
    return this;
  }

  /** A text that may be longer than a name, such as a certificate. */
  document(text: string): this {
    const bytes = utf8.encode(text);
    this.number(bytes.length).#parts.push(bytes);
    return this;
  }

  /** Appends what another writer has finished. */
  append(bytes: Uint8Array): this {
    this.#parts.push(bytes);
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
    return joined(this.#parts);
  }
}

/**
 * Reads untrusted bytes. After the first malformed field, every read returns an empty value and
 * `isWhole` is false.
 */
export class ByteReader {
  readonly #bytes: Uint8Array;
  #at = 0;
  #isDamaged = false;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
  }

  /** True if every read succeeded and no bytes are left. */
  get isWhole(): boolean {
    return !this.#isDamaged && this.#at === this.#bytes.length;
  }

  get isDamaged(): boolean {
    return this.#isDamaged;
  }

  byte(): number {
    const value = this.#bytes[this.#at];
    if (value === undefined) return this.damaged(0);
    this.#at += 1;
    return value;
  }

  number(): number {
    const value = getU64(this.#bytes, this.#at);
    if (value === null) return this.damaged(0);
    this.#at += U64_BYTES;
    return value;
  }

  flag(): boolean {
    const flag = this.byte();
    return flag > 1 ? this.damaged(false) : flag === 1;
  }

  optional<T>(read: () => T): T | null {
    return this.flag() ? read() : null;
  }

  list<T>(read: () => T): T[] {
    const items: T[] = [];
    for (let left = this.number(); left > 0 && !this.#isDamaged; left -= 1) items.push(read());
    return items;
  }

  name(): string {
    return this.#text(this.byte());
  }

  document(): string {
    return this.#text(this.number());
  }

  #text(length: number): string {
    const bytes = this.#bytes.subarray(this.#at, this.#at + length);
    if (bytes.length < length) return this.damaged('');
    this.#at += length;
    try {
      return fromUtf8.decode(bytes);
    } catch {
      return this.damaged('');
    }
  }

  damaged<T>(instead: T): T {
    this.#isDamaged = true;
    this.#at = this.#bytes.length;
    return instead;
  }
}
