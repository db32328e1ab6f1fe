/**
 * Carries records in frames over one connection, under credit-based flow control. Consensus
 * shares that connection, and the window bounds what can be queued ahead of its next heartbeat.
 * Credit is returned on receipt, so a slow actor never holds up the link.
 */
import { dwcp } from '#wire';
import type { SendQueue } from './send-queue.ts';
import { MESSAGE_BYTES_MAX } from './types.ts';
import { WINDOW_BYTES_MAX, WINDOW_BYTES_MIN, WindowSize } from './window-size.ts';

/** With less credit a sender waits, instead of cutting a record into tiny pieces. */
const CREDIT_MIN = WINDOW_BYTES_MIN / 4;
/** Covers the headers of a frame, and bounds the number of frames in a link's mailbox. */
const FRAME_COST = 128;
/** Covers the tag and the length of a piece. */
const PIECE_COST = 4;
/** A record is a message with an actor's name and a few numbers. */
const RECORD_BYTES_MAX = MESSAGE_BYTES_MAX + 1024;
/** Each piece keeps its frame in memory, and only the first and the last of a record are short. */
const PIECES_MAX = (2 * RECORD_BYTES_MAX) / CREDIT_MIN;

export class Window {
  readonly #size = new WindowSize();
  /** The cost of the frames that have arrived since credit was last returned. */
  #unreturnedCredit = 0;
  /** The start of a record that the next frame continues. */
  #partialRecord: Uint8Array[] = [];
  #partialRecordBytes = 0;

  advance(nowUs: number): void {
    this.#size.advance(nowUs);
  }

  /** Returns the next frame to transmit, or null if none is due. */
  write(queue: SendQueue): Uint8Array | null {
    const pieces: Uint8Array[] = [];
    let isCut = false;
    let availableBytes = this.#availableBytesFor(queue);
    while (availableBytes > PIECE_COST && !queue.isEmpty) {
      const cut = queue.takePiece(availableBytes - PIECE_COST);
      pieces.push(cut.piece);
      isCut = cut.isCut;
      availableBytes -= cut.piece.length + PIECE_COST;
    }
    // Credit normally travels with a reply. It gets a frame of its own once the peer may wait for it.
    if (pieces.length === 0 && WINDOW_BYTES_MIN - this.#unreturnedCredit >= CREDIT_MIN) return null;
    const frame = dwcp.ActorFrame.encode({
      credit: this.#unreturnedCredit,
      pieces,
      isCut,
    }).finish();
    this.#size.recordSent(costOf(pieces));
    this.#unreturnedCredit = 0;
    return frame;
  }

  /** Returns the records that a frame completes, or null if the peer has broken the protocol. */
  read(frame: Uint8Array): readonly dwcp.ActorRecord[] | null {
    if (frame.length > WINDOW_BYTES_MAX) return null;
    try {
      const { credit, pieces, isCut } = dwcp.ActorFrame.decode(frame);
      if (credit > this.#size.inFlightBytes || pieces.some(({ length }) => length === 0))
        return null;
      this.#size.recordCredit(credit);
      this.#unreturnedCredit += costOf(pieces);
      return (
        this.#assemble(pieces, isCut)?.map((record) => dwcp.ActorRecord.decode(record)) ?? null
      );
    } catch {
      return null;
    }
  }

  #availableBytesFor(queue: SendQueue): number {
    // Only large frames use a grown window, because small ones could fill the link's mailbox.
    const windowBytes = queue.bytesLeft > WINDOW_BYTES_MIN ? this.#size.bytes : WINDOW_BYTES_MIN;
    const credit = windowBytes - this.#size.inFlightBytes;
    return credit >= CREDIT_MIN ? credit - FRAME_COST : 0;
  }

  #assemble(pieces: readonly Uint8Array[], isCut: boolean): readonly Uint8Array[] | null {
    const records: Uint8Array[] = [];
    for (const [index, piece] of pieces.entries()) {
      this.#partialRecord.push(piece);
      this.#partialRecordBytes += piece.length;
      if (this.#partialRecordBytes > RECORD_BYTES_MAX || this.#partialRecord.length > PIECES_MAX)
        return null;
      if (isCut && index === pieces.length - 1) break;
      records.push(
        this.#partialRecord.length === 1
          ? piece
          : concatBytes(this.#partialRecord, this.#partialRecordBytes),
      );
      this.#partialRecord = [];
      this.#partialRecordBytes = 0;
    }
    return records;
  }
}

function costOf(pieces: readonly Uint8Array[]): number {
  if (pieces.length === 0) return 0;
  return pieces.reduce((cost, { length }) => cost + length + PIECE_COST, FRAME_COST);
}

function concatBytes(pieces: readonly Uint8Array[], length: number): Uint8Array {
  const whole = new Uint8Array(length);
  let offset = 0;
  for (const piece of pieces) {
    whole.set(piece, offset);
    offset += piece.length;
  }
  return whole;
}
