/**
 * Carries records in frames over one connection, under credit-based flow control. Consensus
 * shares that connection, and the window bounds what can be queued ahead of its next heartbeat.
 * Credit is returned on receipt, so a slow actor never holds up the link.
 */

import { dwcp } from '#wire';
import { concatBytes } from '../../util/concat-bytes.ts';
import type { SendQueue } from './send-queue.ts';
import { MESSAGE_BYTES_MAX } from './types.ts';
import { AdaptiveWindowSize, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN } from './window-size.ts';

/** With less credit a sender waits, instead of cutting a record into tiny pieces. */
const SEND_CREDIT_BYTES_MIN = WINDOW_BYTES_MIN / 4;
/** Covers the headers of a frame, and bounds the number of frames in a link's mailbox. */
const FRAME_OVERHEAD_BYTES = 128;
/** Covers the tag and the length of a piece. */
const PIECE_OVERHEAD_BYTES = 4;
/** A record is a message with an actor's name and a few numbers. */
const RECORD_BYTES_MAX = MESSAGE_BYTES_MAX + 1024;
/** Each piece keeps its frame in memory, and only the first and the last of a record are short. */
const PIECES_PER_RECORD_MAX = (2 * RECORD_BYTES_MAX) / SEND_CREDIT_BYTES_MIN;

export class FlowControlWindow {
  readonly #windowSize = new AdaptiveWindowSize();
  /** The cost of the frames that have arrived since credit was last returned. */
  #creditOwedToPeerBytes = 0;
  /** The start of a record that the next frame continues. */
  #partialRecord: Uint8Array[] = [];
  #partialRecordBytes = 0;

  advance(nowUs: number): void {
    this.#windowSize.advance(nowUs);
  }

  /** Returns the next frame to transmit, or null if none is due. */
  write(queue: SendQueue): Uint8Array | null {
    const pieces: Uint8Array[] = [];
    let isRecordUnfinished = false;
    let availableBytes = this.#availableBytesFor(queue);
    while (availableBytes > PIECE_OVERHEAD_BYTES && !queue.isEmpty) {
      const nextPiece = queue.takePiece(availableBytes - PIECE_OVERHEAD_BYTES);
      pieces.push(nextPiece.piece);
      isRecordUnfinished = nextPiece.isCut;
      availableBytes -= nextPiece.piece.length + PIECE_OVERHEAD_BYTES;
    }
    // Credit normally travels with a reply. It gets a frame of its own once the peer may wait for it.
    if (
      pieces.length === 0 &&
      WINDOW_BYTES_MIN - this.#creditOwedToPeerBytes >= SEND_CREDIT_BYTES_MIN
    )
      return null;
    const frame = dwcp.ActorFrame.encode({
      credit: this.#creditOwedToPeerBytes,
      pieces,
      isCut: isRecordUnfinished,
    }).finish();
    this.#windowSize.recordSent(creditCostOf(pieces));
    this.#creditOwedToPeerBytes = 0;
    return frame;
  }

  /** Returns the records that a frame completes, or null if the peer has broken the protocol. */
  read(frame: Uint8Array): readonly dwcp.ActorRecord[] | null {
    if (frame.length > WINDOW_BYTES_MAX) return null;
    try {
      const { credit, pieces, isCut } = dwcp.ActorFrame.decode(frame);
      if (credit > this.#windowSize.inFlightBytes || pieces.some(({ length }) => length === 0))
        return null;
      this.#windowSize.recordCredit(credit);
      this.#creditOwedToPeerBytes += creditCostOf(pieces);
      return (
        this.#reassembleRecords(pieces, isCut)?.map((record) => dwcp.ActorRecord.decode(record)) ??
        null
      );
    } catch {
      return null;
    }
  }

  #availableBytesFor(queue: SendQueue): number {
    // Only large frames use a grown window, because small ones could fill the link's mailbox.
    const windowBytes =
      queue.unsentBytes > WINDOW_BYTES_MIN ? this.#windowSize.bytes : WINDOW_BYTES_MIN;
    const credit = windowBytes - this.#windowSize.inFlightBytes;
    return credit >= SEND_CREDIT_BYTES_MIN ? credit - FRAME_OVERHEAD_BYTES : 0;
  }

  #reassembleRecords(
    pieces: readonly Uint8Array[],
    isRecordUnfinished: boolean,
  ): readonly Uint8Array[] | null {
    const records: Uint8Array[] = [];
    for (const [index, piece] of pieces.entries()) {
      this.#partialRecord.push(piece);
      this.#partialRecordBytes += piece.length;
      if (
        this.#partialRecordBytes > RECORD_BYTES_MAX ||
        this.#partialRecord.length > PIECES_PER_RECORD_MAX
      )
        return null;
      if (isRecordUnfinished && index === pieces.length - 1) break;
      records.push(this.#partialRecord.length === 1 ? piece : concatBytes(this.#partialRecord));
      this.#partialRecord = [];
      this.#partialRecordBytes = 0;
    }
    return records;
  }
}

function creditCostOf(pieces: readonly Uint8Array[]): number {
  if (pieces.length === 0) return 0;
  return pieces.reduce(
    (cost, { length }) => cost + length + PIECE_OVERHEAD_BYTES,
    FRAME_OVERHEAD_BYTES,
  );
}
