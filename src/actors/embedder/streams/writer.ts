/** The sending end of a stream: a `Writable` over a pipe of the bulk link. */
import { Writable } from 'node:stream';
import type { PipeWriter } from '../../../ports/transport.ts';
import { describeStream, failure } from '../../../protocols/streams/failures.ts';
import { type Completion, DwcpError, failed, succeeded } from '../../../util/errors.ts';
import { textOf } from '../actors/codec.ts';
import {
  CAPTURE_REJECTIONS,
  containCallbacks,
  containErrors,
  type EndDependencies,
} from './ends.ts';

/** Writes that wait together share a chunk of the transfer. */
const HIGH_WATER_BYTES = 256 * 1024;

type Callback = (error?: Error | null) => void;

export class StreamWriter {
  readonly stream: Writable;
  readonly #dependencies: EndDependencies;
  readonly #onOpened: Completion<Writable>;
  #pipe: PipeWriter | null = null;
  #sizeBytes = 0;
  /** Node's callback for the write or the end that is in progress. */
  #pending: Callback | null = null;

  constructor(dependencies: EndDependencies, onOpened: Completion<Writable>) {
    this.#dependencies = dependencies;
    this.#onOpened = onOpened;
    const { end, title, report } = dependencies;
    this.stream = new Writable({
      ...CAPTURE_REJECTIONS,
      highWaterMark: HIGH_WATER_BYTES,
      writev: (chunks, callback) => {
        this.#pending = callback;
        const pieces = chunks.map(({ chunk }): Buffer => chunk);
        for (const { length } of pieces) this.#sizeBytes += length;
        this.#pipe?.write(pieces, () => this.#complete(null));
      },
      final: (callback) => {
        this.#pending = callback;
        report({ type: 'ended', end, sizeBytes: this.#sizeBytes });
      },
      destroy: (error, callback) => {
        // The pending write's callback is about to free the embedder to reuse its buffers.
        this.#pipe?.close();
        const reason = `${title.from} destroyed it${error ? `: ${textOf(error)}` : ''}`;
        report({ type: 'failed', end, failure: failure('ERR_DWCP_CANCELLED', reason) });
        // Node calls no callback inside `destroy`, so neither do we.
        queueMicrotask(() => {
          this.#complete(error ?? streamDestroyedError(dependencies));
          callback(error);
        });
      },
    });
    containErrors(this.stream, (thrown) => this.#onCallbackThrew(thrown));
    containCallbacks(this.stream, (thrown) => this.#onCallbackThrew(thrown));
  }

  start(pipe: PipeWriter): void {
    this.#pipe = pipe;
    this.#onOpened(succeeded(this.stream));
  }

  close(error: DwcpError | null): void {
    if (this.#pipe !== null) this.#pipe.close();
    else if (error !== null) this.#onOpened(failed(error));
    // The embedder's callbacks must not run inside the actor.
    queueMicrotask(() => (error === null ? this.#complete(null) : this.stream.destroy(error)));
  }

  #complete(error: Error | null): void {
    const callback = this.#pending;
    this.#pending = null;
    callback?.(error);
  }

  #onCallbackThrew(cause: unknown): void {
    const what = `a callback of ${describeStream(this.#dependencies.title)} threw: ${textOf(cause)}`;
    const hint = 'Fix the code that writes the stream.';
    const error = new DwcpError('ERR_DWCP_HANDLER_FAILED', what, { cause, hint });
    this.#dependencies.onException(error);
    this.stream.destroy(error);
  }
}

function streamDestroyedError({ title }: EndDependencies): DwcpError {
  return new DwcpError('ERR_DWCP_CANCELLED', `${describeStream(title)} was destroyed`, {
    hint: 'Open a new stream to send the data again.',
  });
}
