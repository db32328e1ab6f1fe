/**
 * The receiving end of a stream: a `Readable` over a pipe of the bulk link, and its handler. The
 * stream has succeeded once it has emitted 'end' and the handler has returned without destroying it
 * with an error.
 */
import { Readable } from 'node:stream';
import type { IncomingStream } from '../../../api.ts';
import type { PipeReader } from '../../../ports/transport.ts';
import { type Failure, failure, streamError } from '../../../protocols/streams/failures.ts';
import { DwcpError, isAbortError } from '../../../util/errors.ts';
import { describeThrown } from '../actors/codec.ts';
import { CAPTURE_REJECTIONS, catchStreamErrors, type StreamEndDependencies } from './ends.ts';

export type StreamHandler = (incoming: IncomingStream) => unknown;

const HIGH_WATER_BYTES = 64 * 1024;
/** How far to follow an exception's causes, which may form a cycle. */
const CAUSE_CHAIN_LENGTH_MAX = 8;

export class StreamReader {
  readonly #dependencies: StreamEndDependencies;
  readonly #onClosed: () => void;
  readonly #stream: Readable;
  #pipe: PipeReader | null = null;
  #receivedBytes = 0;
  /** Null until the writer has ended the stream. */
  #finalSizeBytes: number | null = null;
  #hasHandlerReturned = false;
  #wasAbandonedAtLastCheck = false;
  /** The first error that was passed to `destroy`. */
  #destroyError: unknown = null;
  /** Why this side ended the stream. A handler that passes one on, even wrapped, has no bug. */
  readonly #ownAbortReasons = new Set<unknown>();

  constructor(dependencies: StreamEndDependencies, onClosed: () => void) {
    this.#dependencies = dependencies;
    this.#onClosed = onClosed;
    this.#stream = new Readable({
      ...CAPTURE_REJECTIONS,
      highWaterMark: HIGH_WATER_BYTES,
      read: () => this.#pipe?.resume(),
      destroy: (error, callback) => {
        callback(error);
        // Queued behind the 'error' event, whose listeners may still throw.
        process.nextTick(() => this.#reportOutcomeIfDone());
      },
    });
    // Node destroys a stream at its end, and ignores the error of any later `destroy`.
    const destroy = this.#stream.destroy.bind(this.#stream);
    this.#stream.destroy = (...args) => {
      this.#destroyError ||= args[0];
      return destroy(...args);
    };
    catchStreamErrors(this.#stream, (thrown) => this.#onHandlerThrew(thrown));
  }

  start(pipe: PipeReader, handler: StreamHandler, headerJson: string | undefined): void {
    this.#pipe = pipe;
    const header: unknown = headerJson === undefined ? undefined : JSON.parse(headerJson);
    const incoming = { from: this.#dependencies.label.from, stream: this.#stream, header };
    Promise.resolve(incoming)
      .then(handler)
      .then(
        () => {
          this.#hasHandlerReturned = true;
          this.#reportOutcomeIfDone();
        },
        (thrown) => this.#onHandlerThrew(thrown),
      );
  }

  /** Takes bytes from the pipe. Returns whether the stream wants more. */
  receive(bytes: Uint8Array): boolean {
    this.#receivedBytes += bytes.length;
    const wantsMore = this.#stream.push(bytes);
    this.#endIfComplete();
    return wantsMore;
  }

  /** Only the size ends the stream. A pipe that closes early therefore never looks like an end. */
  setFinalSize(sizeBytes: number): void {
    queueMicrotask(() => {
      this.#finalSizeBytes = sizeBytes;
      this.#endIfComplete();
    });
  }

  /**
   * Called at every beat, so that a writer does not wait for ever for a stream that nobody reads.
   * It takes two beats, because a handler may pass its stream on to code that starts a little later.
   */
  checkAbandoned(): void {
    const stream = this.#stream;
    const listenerCount = stream.listenerCount('data') + stream.listenerCount('readable');
    const isUnread =
      this.#hasHandlerReturned && listenerCount === 0 && stream.readableFlowing !== true;
    const isAbandoned =
      Boolean(this.#destroyError) || (!stream.readableEnded && (stream.destroyed || isUnread));
    if (isAbandoned && this.#wasAbandonedAtLastCheck) this.#failAsAbandoned();
    this.#wasAbandonedAtLastCheck = isAbandoned;
  }

  /** The signal of `accept` was aborted. */
  abort(reason: unknown): void {
    const { end, label, sendToCore } = this.#dependencies;
    this.#ownAbortReasons.add(reason);
    const cause = failure('ERR_DWCP_CANCELLED', `the handler on ${label.to} was aborted`);
    sendToCore({ type: 'failed', end, failure: cause });
  }

  close(error: DwcpError | null): void {
    this.#onClosed();
    this.#pipe?.close();
    // The embedder's listeners must not run inside the actor.
    if (error !== null) queueMicrotask(() => this.#destroy(error));
  }

  #endIfComplete(): void {
    if (this.#finalSizeBytes === null || this.#receivedBytes < this.#finalSizeBytes) return;
    if (this.#receivedBytes === this.#finalSizeBytes) return void this.#stream.push(null);
    const { from } = this.#dependencies.label;
    this.#fail(failure('ERR_DWCP_PROTOCOL', `${from} sent more bytes than it announced`));
  }

  /** A destroyed stream waits for its handler, whose exception says more than the destruction. */
  #reportOutcomeIfDone(): void {
    if (!this.#hasHandlerReturned || !this.#stream.destroyed) return;
    if (!this.#stream.readableEnded || this.#destroyError) return this.#failAsAbandoned();
    this.#dependencies.sendToCore({ type: 'succeeded', end: this.#dependencies.end });
  }

  #failAsAbandoned(): void {
    const { destroyed, readableEnded } = this.#stream;
    const what = destroyed
      ? `destroyed it ${readableEnded ? 'after' : 'before'} its end`
      : 'returned without reading it to its end';
    const error = this.#destroyError;
    this.#fail(this.#handlerFailure(error ? `${what}: ${describeThrown(error)}` : what));
  }

  #onHandlerThrew(cause: unknown): void {
    if (causeChainOf(cause).some((each) => this.#isExpectedError(each))) return;
    const failed = this.#handlerFailure(`threw: ${describeThrown(cause)}`);
    const { code, message } = streamError(this.#dependencies.label, failed);
    this.#fail(failed);
    this.#dependencies.onException(
      new DwcpError(code, message, { cause, hint: 'Fix the handler.' }),
    );
  }

  #isExpectedError(thrown: unknown): boolean {
    return (
      this.#ownAbortReasons.has(thrown) ||
      (this.#dependencies.isStopped() && isShutdownError(thrown))
    );
  }

  #handlerFailure(what: string): Failure {
    return failure(
      'ERR_DWCP_HANDLER_FAILED',
      `the handler on ${this.#dependencies.label.to} ${what}`,
    );
  }

  #fail(cause: Failure): void {
    const { end, label, sendToCore } = this.#dependencies;
    sendToCore({ type: 'failed', end, failure: cause });
    queueMicrotask(() => this.#destroy(streamError(label, cause)));
  }

  #destroy(error: DwcpError): void {
    this.#ownAbortReasons.add(error);
    this.#stream.destroy(error);
  }
}

/** What a handler's own calls reject with when the node stops. */
function isShutdownError(thrown: unknown): boolean {
  if (thrown instanceof DwcpError) return thrown.code === 'ERR_DWCP_CLOSED';
  return isAbortError(thrown);
}

/** An exception, its cause, and so on. */
function causeChainOf(thrown: unknown): readonly unknown[] {
  const causes = [thrown];
  for (
    let last = thrown;
    last instanceof Error && causes.length < CAUSE_CHAIN_LENGTH_MAX;
    last = last.cause
  ) {
    causes.push(last.cause);
  }
  return causes;
}
