/**
 * Implements pipes on the engine. Each end moves one chunk per turn of the event loop, so that a
 * stream that never has to wait cannot keep timers, and so consensus, from running.
 */
import type { NativeEngine } from '../native.ts';
import type { PipeListener, PipeReader, PipeWriter } from '../ports/transport.ts';

const PIECES_PER_CALL_MAX = 4_096;
/**
 * Successive reads share a buffer, so that a short read wastes no memory. Each buffer is twice as
 * large as the last, so that a short stream wastes none either.
 */
const SLAB_BYTES = { first: 16 * 1024, max: 2 ** 20 };

/** An open transfer of the engine. */
export interface PipeTransfer {
  readonly engine: NativeEngine;
  readonly handle: number;
  onReady(wake: () => void): void;
  close(): void;
}

abstract class NativePipe {
  readonly #transfer: PipeTransfer;
  #isWakeScheduled = false;
  #isClosed = false;

  constructor(transfer: PipeTransfer) {
    this.#transfer = transfer;
    transfer.onReady(() => this.wake());
  }

  /** Continues in the next turn of the event loop. */
  protected wake(): void {
    if (this.#isWakeScheduled) return;
    this.#isWakeScheduled = true;
    setImmediate(() => {
      this.#isWakeScheduled = false;
      if (!this.#isClosed) this.transferBytes(this.#transfer);
    });
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#transfer.close();
  }

  /** If the engine moves no bytes, it calls `wake` once it can. */
  protected abstract transferBytes(transfer: PipeTransfer): void;
}

export class NativePipeWriter extends NativePipe implements PipeWriter {
  #pieces: Uint8Array[] = [];
  #nextPieceIndex = 0;
  #onWriteDone: (() => void) | null = null;

  write(pieces: readonly Uint8Array[], done: () => void): void {
    this.#pieces = pieces.filter(({ length }) => length > 0);
    this.#nextPieceIndex = 0;
    this.#onWriteDone = done;
    this.wake();
  }

  protected transferBytes({ engine, handle }: PipeTransfer): void {
    const offered = this.#pieces.slice(
      this.#nextPieceIndex,
      this.#nextPieceIndex + PIECES_PER_CALL_MAX,
    );
    let writtenBytes = engine.writePipe(handle, offered);
    if (writtenBytes === 0 && offered.length > 0) return;
    for (const piece of offered) {
      if (writtenBytes < piece.length) {
        this.#pieces[this.#nextPieceIndex] = piece.subarray(writtenBytes);
        break;
      }
      writtenBytes -= piece.length;
      this.#nextPieceIndex += 1;
    }
    if (this.#nextPieceIndex < this.#pieces.length) return this.wake();
    const done = this.#onWriteDone;
    this.#pieces = [];
    this.#onWriteDone = null;
    done?.();
  }
}

export class NativePipeReader extends NativePipe implements PipeReader {
  readonly #onBytes: PipeListener;
  #unusedSlab = Buffer.alloc(0);
  #nextSlabBytes = SLAB_BYTES.first;
  #isPaused = false;

  constructor(transfer: PipeTransfer, onBytes: PipeListener) {
    super(transfer);
    this.#onBytes = onBytes;
  }

  resume(): void {
    this.#isPaused = false;
    this.wake();
  }

  protected transferBytes({ engine, handle }: PipeTransfer): void {
    if (this.#isPaused) return;
    if (this.#unusedSlab.length === 0) {
      this.#unusedSlab = Buffer.allocUnsafeSlow(this.#nextSlabBytes);
      this.#nextSlabBytes = Math.min(2 * this.#nextSlabBytes, SLAB_BYTES.max);
    }
    const count = engine.readPipe(handle, this.#unusedSlab);
    if (count === 0) return;
    const bytes = this.#unusedSlab.subarray(0, count);
    this.#unusedSlab = this.#unusedSlab.subarray(count);
    // The listener may call `resume`, which must then win.
    this.#isPaused = true;
    if (this.#onBytes(bytes)) this.resume();
  }
}
