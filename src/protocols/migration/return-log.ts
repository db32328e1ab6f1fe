/**
 * Reliable delivery for the bytes that a destination QEMU sends back to its source (the migration
 * return path), over a link that may break. Each byte arrives once and in order: the destination
 * keeps unacknowledged bytes and sends them again.
 */
export interface ReturnPathPiece {
  /** The offset of `data` among all bytes that the destination QEMU has sent back to the source. */
  readonly offset: number;
  readonly data: Uint8Array;
}

/**
 * The limit on bytes that the destination QEMU has sent back and the source has not acknowledged. A
 * healthy QEMU sends only a few per pre-copy round.
 */
const RETURN_PATH_UNACKED_BYTES_MAX: number = 2 ** 20;
/**
 * The source sends an acknowledgement each time it has received this many bytes from the
 * destination QEMU.
 */
const ACK_INTERVAL_BYTES = 64 * 1024;

export class ReturnPathSendBuffer {
  #unackedPieces: ReturnPathPiece[] = [];
  #appendedBytes = 0;
  #acknowledgedBytes = 0;

  /** Appends `data`. Returns null if too many bytes would be unacknowledged. */
  append(data: Uint8Array): ReturnPathPiece | null {
    const piece = { offset: this.#appendedBytes, data };
    if (this.#appendedBytes + data.length - this.#acknowledgedBytes > RETURN_PATH_UNACKED_BYTES_MAX)
      return null;
    this.#appendedBytes += data.length;
    this.#unackedPieces.push(piece);
    return piece;
  }

  /**
   * Records that the source has acknowledged the first `bytes` bytes. Returns false if that is more
   * than was sent.
   */
  acknowledge(bytes: number): boolean {
    if (bytes > this.#appendedBytes) return false;
    this.#acknowledgedBytes = Math.max(this.#acknowledgedBytes, bytes);
    this.#unackedPieces = this.#unackedPieces.filter(({ offset, data }) => {
      return offset + data.length > this.#acknowledgedBytes;
    });
    return true;
  }

  unacknowledgedPieces(): readonly ReturnPathPiece[] {
    return this.#unackedPieces;
  }
}

export class ReturnPathReceiver {
  #deliveredBytes = 0;
  #deliveredBytesAtLastAck = 0;

  get deliveredBytes(): number {
    return this.#deliveredBytes;
  }

  /**
   * Returns the bytes of the piece that were not received before: none for a duplicate, and null if
   * earlier bytes are missing.
   */
  take({ offset, data }: ReturnPathPiece): Uint8Array | null {
    if (offset > this.#deliveredBytes) return null;
    const duplicateBytes = this.#deliveredBytes - offset;
    if (duplicateBytes >= data.length) return new Uint8Array(0);
    this.#deliveredBytes += data.length - duplicateBytes;
    return data.subarray(duplicateBytes);
  }

  /** Whether an acknowledgement is due. After `true` the caller must send it. */
  takeDueAck(): boolean {
    if (this.#deliveredBytes - this.#deliveredBytesAtLastAck < ACK_INTERVAL_BYTES) return false;
    this.#deliveredBytesAtLastAck = this.#deliveredBytes;
    return true;
  }
}
