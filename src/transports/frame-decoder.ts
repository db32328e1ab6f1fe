import { DwcpError } from '../util/errors.ts';

const HEADER_BYTES = 4;

/** Prefixes a frame with its length, big-endian. */
export function encodeFrame(frame: Uint8Array): Uint8Array {
  const bytes = Buffer.allocUnsafe(HEADER_BYTES + frame.length);
  bytes.writeUInt32BE(frame.length);
  bytes.set(frame, HEADER_BYTES);
  return bytes;
}

/** Reassembles length-prefixed frames from a byte stream. */
export class FrameDecoder {
  readonly #maxFrameBytes: number;
  readonly #header = new Uint8Array(HEADER_BYTES);
  #headerBytesReceived = 0;
  #frame: Uint8Array | null = null;
  #frameBytesReceived = 0;

  constructor(maxFrameBytes: number) {
    this.#maxFrameBytes = maxFrameBytes;
  }

  /**
   * Returns the frames that `chunk` completes, in order. Throws `ERR_DWCP_PROTOCOL`, before
   * allocating, for a length above the limit.
   */
  write(chunk: Uint8Array): readonly Uint8Array[] {
    const frames: Uint8Array[] = [];
    let offset = 0;
    while (offset < chunk.length) {
      if (this.#frame === null) {
        const slice = chunk.subarray(offset, offset + HEADER_BYTES - this.#headerBytesReceived);
        this.#header.set(slice, this.#headerBytesReceived);
        this.#headerBytesReceived += slice.length;
        offset += slice.length;
        if (this.#headerBytesReceived === HEADER_BYTES) this.#frame = this.#allocateFrame();
      }
      if (this.#frame === null) break;
      const slice = chunk.subarray(offset, offset + this.#frame.length - this.#frameBytesReceived);
      this.#frame.set(slice, this.#frameBytesReceived);
      this.#frameBytesReceived += slice.length;
      offset += slice.length;
      if (this.#frameBytesReceived < this.#frame.length) break;
      frames.push(this.#frame);
      this.#frame = null;
      this.#frameBytesReceived = 0;
      this.#headerBytesReceived = 0;
    }
    return frames;
  }

  #allocateFrame(): Uint8Array {
    const lengthBytes = new DataView(this.#header.buffer).getUint32(0);
    if (lengthBytes > this.#maxFrameBytes) {
      throw new DwcpError(
        'ERR_DWCP_PROTOCOL',
        `the other host sent too large a message: a control frame of ${lengthBytes} bytes; at most ${this.#maxFrameBytes} are allowed`,
        {
          hint: 'Check that both hosts run the same release of dwcp. Only dwcp may connect to the control port.',
        },
      );
    }
    return new Uint8Array(lengthBytes);
  }
}
