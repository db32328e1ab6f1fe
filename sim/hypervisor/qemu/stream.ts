/**
 * The bytes between two modelled QEMUs. The stream's format is the model's own, because the simulator carries it
 * unparsed. The return path has QEMU's real format, because the driver parses it.
 */

import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { joined, type LocalEnd } from '../../transport/bulk/local-socket.ts';

/** A record is `be32 value | be32 type | body`. */
export const RECORD = {
  /** The value is a set of `FEATURE` bits. */
  header: 0x5145564d,
  zeroPage: 1,
  page: 2,
  endOfPass: 3,
  /**
   * The device state, which is the last record of pre-copy. The value is the index of the source's
   * run state in `RUN_STATES`.
   */
  devices: 4,
  /** The destination's copy of this page is stale or absent. */
  discard: 5,
  /** The device state in post-copy. The remaining pages follow it. */
  postcopyRun: 6,
  postcopyEnd: 7,
} as const;
export const FEATURE = { returnPath: 1, ignoresShared: 2, postcopy: 4 } as const;

/** A message is `be16 type | be16 length | data`. */
export const MESSAGE = { shut: 1, pong: 2, requestPages: 4, switchoverAck: 7 } as const;

const RECORD_HEAD_BYTES = 8;
const MESSAGE_HEAD_BYTES = 4;
const DEVICES_BYTES = 3_000;

export interface Frame {
  readonly type: number;
  /** A page number, an error code or a set of bits, depending on the type. */
  readonly value: number;
  readonly body: Uint8Array;
}

export function record(type: number, value: number = 0, body?: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(RECORD_HEAD_BYTES + bodyBytes(type));
  const view = new DataView(bytes.buffer);
  view.setUint32(0, value);
  view.setUint32(4, type);
  if (body !== undefined) bytes.set(body, RECORD_HEAD_BYTES);
  return bytes;
}

export function message(type: number, value: number = 0): Uint8Array {
  const length = type === MESSAGE.switchoverAck ? 0 : type === MESSAGE.requestPages ? 12 : 4;
  const bytes = new Uint8Array(MESSAGE_HEAD_BYTES + length);
  const view = new DataView(bytes.buffer);
  view.setUint16(0, type);
  view.setUint16(2, length);
  if (length === 4) view.setUint32(4, value);
  if (type === MESSAGE.requestPages) {
    view.setUint32(8, value * PAGE_BYTES);
    view.setUint32(12, PAGE_BYTES);
  }
  return bytes;
}

/** One end of a migration's socket, read and written in whole frames. */
export class Channel {
  readonly #end: LocalEnd;
  readonly #unsent: Uint8Array[] = [];
  #unparsed: Uint8Array = new Uint8Array(0);

  constructor(end: LocalEnd) {
    this.#end = end;
  }

  /** True while the socket is full and written data is still queued here. */
  get isBlocked(): boolean {
    return this.#unsent.length > 0;
  }

  get isAtEnd(): boolean {
    return this.#end.isAtEnd;
  }

  write(bytes: Uint8Array): void {
    this.#unsent.push(bytes);
    this.flush();
  }

  flush(): void {
    for (let first = this.#unsent[0]; first !== undefined; first = this.#unsent[0]) {
      const taken = this.#end.write(first);
      this.#unsent[0] = first.subarray(taken);
      if (taken < first.length) return;
      this.#unsent.shift();
    }
  }

  /** Null until a whole record has arrived. */
  readRecord(): Frame | null {
    const view = this.#peek(RECORD_HEAD_BYTES);
    if (view === null) return null;
    const type = view.getUint32(4);
    const body = this.#take(RECORD_HEAD_BYTES, bodyBytes(type));
    return body && { type, value: view.getUint32(0), body };
  }

  /** Null until a whole message has arrived. */
  readMessage(): Frame | null {
    const view = this.#peek(MESSAGE_HEAD_BYTES);
    if (view === null) return null;
    const type = view.getUint16(0);
    const body = this.#take(MESSAGE_HEAD_BYTES, view.getUint16(2));
    if (body === null) return null;
    if (type === MESSAGE.requestPages) return { type, value: view.getUint32(8) / PAGE_BYTES, body };
    return { type, value: body.length === 4 ? view.getUint32(4) : 0, body };
  }

  close(): void {
    this.#end.close();
  }

  #peek(bytes: number): DataView | null {
    const { unreadBytes } = this.#end;
    if (unreadBytes > 0) {
      const more = this.#end.read(unreadBytes);
      const { length } = this.#unparsed;
      this.#unparsed = length === 0 ? more : joined([this.#unparsed, more], length + unreadBytes);
    }
    const { buffer, byteOffset, length } = this.#unparsed;
    return length < bytes ? null : new DataView(buffer, byteOffset, length);
  }

  #take(headBytes: number, bytes: number): Uint8Array | null {
    if (this.#unparsed.length < headBytes + bytes) return null;
    const body = this.#unparsed.subarray(headBytes, headBytes + bytes);
    this.#unparsed = this.#unparsed.subarray(headBytes + bytes);
    return body;
  }
}

function bodyBytes(type: number): number {
  if (type === RECORD.page) return PAGE_BYTES;
  return type === RECORD.devices || type === RECORD.postcopyRun ? DEVICES_BYTES : 0;
}
