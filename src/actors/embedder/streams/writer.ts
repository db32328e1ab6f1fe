/** The sending end of a stream: a `Writable` over a pipe of the bulk link. */
import { Writable } from 'node:stream';
import type { PipeWriter } from '../../../ports/transport.ts';
import { describeStream, failure } from '../../../protocols/streams/failures.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { describeThrown } from '../actors/codec.ts';
import {
  CAPTURE_REJECTIONS,
  catchStreamErrors,
  catchWriteCallbackErrors,
  type StreamEndDependencies,
} from './ends.ts';

/** Writes that wait together share a chunk of the transfer. */
const HIGH_WATER_BYTES = 256 * 1024;

type Callback = (error?: Error | null) => void;

export class StreamWriter {
  readonly stream: Writable;
  readonly #dependencies: StreamEndDependencies;
  readonly #onOpened: Completion<Writable>;
  #pipe: PipeWriter | null = null;
  #writtenBytes = 0;
  /** Node's callback for the write or the end that is in progress. */
  #pendingCallback: Callback | null = null;

  constructor(dependencies: StreamEndDependencies, onOpened: Completion<Writable>) {
    this.#dependencies = dependencies;
    this.#onOpened = onOpened;
    const { end, label, sendToCore } = dependencies;
    this.stream = new Writable({
      ...CAPTURE_REJECTIONS,
      highWaterMark: HIGH_WATER_BYTES,
      writev: (chunks, callback) => {
        this.#pendingCallback = callback;
        const pieces = chunks.map(({ chunk }): Buffer => chunk);
        for (const { length } of pieces) this.#writtenBytes += length;
        this.#pipe?.write(pieces, () => this.#completePendingCallback(null));
      },
      final: (callback) => {
        this.#pendingCallback = callback;
        sendToCore({ type: 'ended', end, sizeBytes: this.#writtenBytes });
      },
      destroy: (error, callback) => {
        // The pending write's callback is about to free the embedder to reuse its buffers.
        this.#pipe?.close();
        const reason = `${label.from} destroyed it${error ? `: ${describeThrown(error)}` : ''}`;
        sendToCore({ type: 'failed', end, failure: failure('ERR_DWCP_CANCELLED', reason) });
        // Node calls no callback inside `destroy`, so neither do we.
        queueMicrotask(() => {
          this.#completePendingCallback(error ?? streamDestroyedError(dependencies));
          callback(error);
        });
      },
    });
    catchStreamErrors(this.stream, (thrown) => this.#onCallbackThrew(thrown));
    catchWriteCallbackErrors(this.stream, (thrown) => this.#onCallbackThrew(thrown));
  }

  start(pipe: PipeWriter): void {
    this.#pipe = pipe;
    this.#onOpened(succeeded(this.stream));
  }

  close(error: DwcpError | null): void {
    if (this.#pipe !== null) this.#pipe.close();
    else if (error !== null) this.#onOpened(failed(error));
    // The embedder's callbacks must not run inside the actor.
    queueMicrotask(() =>
      error === null ? this.#completePendingCallback(null) : this.stream.destroy(error),
    );
  }

  #completePendingCallback(error: Error | null): void {
    const callback = this.#pendingCallback;
    this.#pendingCallback = null;
    callback?.(error);
  }

  #onCallbackThrew(cause: unknown): void {
    const what = `a callback of ${describeStream(this.#dependencies.label)} threw: ${describeThrown(cause)}`;
    const hint = 'Fix the code that writes the stream.';
    const error = new DwcpError('ERR_DWCP_HANDLER_FAILED', what, { cause, hint });
    this.#dependencies.onException(error);
    this.stream.destroy(error);
  }
}

function streamDestroyedError({ label }: StreamEndDependencies): DwcpError {
  return new DwcpError('ERR_DWCP_CANCELLED', `${describeStream(label)} was destroyed`, {
    hint: 'Open a new stream to send the data again.',
  });
}
