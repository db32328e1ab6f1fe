/**
 * Reliable delivery for the bytes that a destination QEMU sends back to its source (the migration
 * return path), over a link that may break. Each byte arrives once and in order: the destination
 * keeps unacknowledged bytes and sends them again.
 */
export interface ReturnPiece {
  /** The offset of `data` among all bytes that the destination QEMU has sent back to the source. */
  readonly offset: number;
  readonly data: Uint8Array;
}

/**
 * The limit on bytes that the destination QEMU has sent back and the source has not acknowledged. A
 * healthy QEMU sends only a few per pre-copy round.
 */
const RETURN_UNACKED_BYTES_MAX: number = 2 ** 20;
/**
 * The source sends an acknowledgement each time it has received this many bytes from the
 * destination QEMU.
 */
const ACK_EVERY_BYTES = 64 * 1024;

export class ReturnLog {
  #pieces: ReturnPiece[] = [];
  #appendedBytes = 0;
  #takenBytes = 0;

  /** Appends `data`. Returns null if too many bytes would be unacknowledged. */
  append(data: Uint8Array): ReturnPiece | null {
    const piece = { offset: this.#appendedBytes, data };
    if (this.#appendedBytes + data.length - this.#takenBytes > RETURN_UNACKED_BYTES_MAX)
      return null;
    this.#appendedBytes += data.length;
    this.#pieces.push(piece);
    return piece;
  }

  /**
   * Records that the source has acknowledged the first `bytes` bytes. Returns false if that is more
   * than was sent.
   */
  acknowledge(bytes: number): boolean {
    if (bytes > this.#appendedBytes) return false;
    this.#takenBytes = Math.max(this.#takenBytes, bytes);
    this.#pieces = this.#pieces.filter(({ offset, data }) => {
      return offset + data.length > this.#takenBytes;
    });
    return true;
  }

  unacknowledgedPieces(): readonly ReturnPiece[] {
    return this.#pieces;
  }
}

export class ReturnReader {
  #takenBytes = 0;
  #lastAckBytes = 0;

  get takenBytes(): number {
    return this.#takenBytes;
  }

  /**
   * Returns the bytes of the piece that were not received before: none for a duplicate, and null if
   * earlier bytes are missing.
   */
  take({ offset, data }: ReturnPiece): Uint8Array | null {
    if (offset > this.#takenBytes) return null;
    const known = this.#takenBytes - offset;
    if (known >= data.length) return new Uint8Array(0);
    this.#takenBytes += data.length - known;
    return data.subarray(known);
  }

  /** Whether an acknowledgement is due. After `true` the caller must send it. */
  takeDueAck(): boolean {
    if (this.#takenBytes - this.#lastAckBytes < ACK_EVERY_BYTES) return false;
    this.#lastAckBytes = this.#takenBytes;
    return true;
  }
}
