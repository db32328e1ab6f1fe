const TWO_TO_32 = 2 ** 32;
const SAFE_HIGH_WORD_LIMIT = 2 ** 21;

/**
 * Reads untrusted bytes in the format of {@link ByteWriter}. A read past the end, or of an unsafe
 * integer, returns zero and sets `failed` permanently.
 */
export class ByteReader {
  readonly #bytes: Uint8Array;
  #offset: number;
  readonly #end: number;
  failed = false;

  constructor(bytes: Uint8Array, from: number = 0, to: number = bytes.length) {
    this.#bytes = bytes;
    this.#offset = from;
    this.#end = Math.min(to, bytes.length);
  }

  get left(): number {
    return this.#end - this.#offset;
  }

  /** True if all bytes were read without an error. */
  get isDone(): boolean {
    return !this.failed && this.left === 0;
  }

  u8(): number {
    const at = this.#advanceOffset(1);
    return at < 0 ? 0 : (this.#bytes[at] ?? 0);
  }

  u32(): number {
    const at = this.#advanceOffset(4);
    if (at < 0) return 0;
    const bytes = this.#bytes;
    const low = (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8) | ((bytes[at + 2] ?? 0) << 16);
    return (low | ((bytes[at + 3] ?? 0) << 24)) >>> 0;
  }

  u64(): number {
    const low = this.u32();
    const high = this.u32();
    if (high >= SAFE_HIGH_WORD_LIMIT) this.failed = true;
    return this.failed ? 0 : high * TWO_TO_32 + low;
  }

  /** Returns a copy, so that the result does not keep a large buffer alive. */
  raw(length: number): Uint8Array {
    const at = this.#advanceOffset(length);
    return at < 0 ? new Uint8Array() : this.#bytes.slice(at, at + length);
  }

  text(lengthMax: number): string {
    const length = this.u32();
    if (length > lengthMax) this.failed = true;
    const bytes = this.failed ? new Uint8Array() : this.raw(length);
    try {
      return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
    } catch {
      this.failed = true;
      return '';
    }
  }

  #advanceOffset(count: number): number {
    const at = this.#offset;
    if (this.failed || count > this.left) {
      this.failed = true;
      return -1;
    }
    this.#offset = at + count;
    return at;
  }
}
