/**
 * The receiving end of a stream: a `Readable` over a pipe of the bulk link, and its handler. The
 * stream has succeeded once it has emitted 'end' and the handler has returned.
 */
import { Readable } from 'node:stream';
import type { IncomingStream } from '../../../api.ts';
import type { PipeReader } from '../../../ports/transport.ts';
import { type Failure, failure, streamError } from '../../../protocols/streams/failures.ts';
import { DwcpError, isAbortError } from '../../../util/errors.ts';
import { textOf } from '../actors/codec.ts';
import { CAPTURE_REJECTIONS, containErrors, type EndDependencies } from './ends.ts';

export type StreamHandler = (incoming: IncomingStream) => unknown;

const HIGH_WATER_BYTES = 64 * 1024;
/** How far to follow an exception's causes, which may form a cycle. */
const CAUSES_MAX = 8;

export class StreamReader {
  readonly #dependencies: EndDependencies;
  readonly #onClosed: () => void;
  readonly #stream: Readable;
  #pipe: PipeReader | null = null;
  #receivedBytes = 0;
  /** Null until the writer has ended the stream. */
  #sizeBytes: number | null = null;
  #hasReturned = false;
  #wasAbandoned = false;
  /** Why this side ended the stream. A handler that passes one on, even wrapped, has no bug. */
  readonly #reasons = new Set<unknown>();

  constructor(dependencies: EndDependencies, onClosed: () => void) {
    this.#dependencies = dependencies;
    this.#onClosed = onClosed;
    this.#stream = new Readable({
      ...CAPTURE_REJECTIONS,
      highWaterMark: HIGH_WATER_BYTES,
      read: () => this.#pipe?.resume(),
      destroy: (error, callback) => {
        callback(error);
        // Queued behind the 'error' event, whose listeners may still throw.
        process.nextTick(() => this.#settle());
      },
    });
    containErrors(this.#stream, (thrown) => this.#onHandlerThrew(thrown));
  }

  start(pipe: PipeReader, handler: StreamHandler, headerJson: string | undefined): void {
    this.#pipe = pipe;
    const header: unknown = headerJson === undefined ? undefined : JSON.parse(headerJson);
    const incoming = { from: this.#dependencies.title.from, stream: this.#stream, header };
    Promise.resolve(incoming)
      .then(handler)
      .then(
        () => {
          this.#hasReturned = true;
          this.#settle();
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
  expect(sizeBytes: number): void {
    queueMicrotask(() => {
      this.#sizeBytes = sizeBytes;
      this.#endIfComplete();
    });
  }

  /**
   * Called at every beat, so that a writer does not wait for ever for a stream that nobody reads.
   * It takes two beats, because a handler may pass its stream on to code that starts a little later.
   */
  checkAbandoned(): void {
    const stream = this.#stream;
    const listeners = stream.listenerCount('data') + stream.listenerCount('readable');
    const isUnread = this.#hasReturned && listeners === 0 && stream.readableFlowing !== true;
    const isAbandoned = !stream.readableEnded && (stream.destroyed || isUnread);
    if (isAbandoned && this.#wasAbandoned) this.#giveUp();
    this.#wasAbandoned = isAbandoned;
  }

  /** The signal of `accept` was aborted. */
  abort(reason: unknown): void {
    const { end, title, report } = this.#dependencies;
    this.#reasons.add(reason);
    const cause = failure('ERR_DWCP_CANCELLED', `the handler on ${title.to} was aborted`);
    report({ type: 'failed', end, failure: cause });
  }

  close(error: DwcpError | null): void {
    this.#onClosed();
    this.#pipe?.close();
    // The embedder's listeners must not run inside the actor.
    if (error !== null) queueMicrotask(() => this.#destroy(error));
  }

  #endIfComplete(): void {
    if (this.#sizeBytes === null || this.#receivedBytes < this.#sizeBytes) return;
    if (this.#receivedBytes === this.#sizeBytes) return void this.#stream.push(null);
    const { from } = this.#dependencies.title;
    this.#fail(failure('ERR_DWCP_PROTOCOL', `${from} sent more bytes than it announced`));
  }

  /** A destroyed stream waits for its handler, whose exception says more than the destruction. */
  #settle(): void {
    if (!this.#hasReturned || !this.#stream.destroyed) return;
    if (!this.#stream.readableEnded) return this.#giveUp();
    this.#dependencies.report({ type: 'succeeded', end: this.#dependencies.end });
  }

  #giveUp(): void {
    const { destroyed, errored } = this.#stream;
    const what = destroyed
      ? 'destroyed it before its end'
      : 'returned without reading it to its end';
    this.#fail(this.#handlerFailure(errored ? `${what}: ${textOf(errored)}` : what));
  }

  #onHandlerThrew(cause: unknown): void {
    if (causesOf(cause).some((each) => this.#isExpected(each))) return;
    const failed = this.#handlerFailure(`threw: ${textOf(cause)}`);
    const { code, message } = streamError(this.#dependencies.title, failed);
    this.#fail(failed);
    this.#dependencies.onException(
      new DwcpError(code, message, { cause, hint: 'Fix the handler.' }),
    );
  }

  #isExpected(thrown: unknown): boolean {
    return this.#reasons.has(thrown) || (this.#dependencies.isStopped() && isInterruption(thrown));
  }

  #handlerFailure(what: string): Failure {
    return failure(
      'ERR_DWCP_HANDLER_FAILED',
      `the handler on ${this.#dependencies.title.to} ${what}`,
    );
  }

  #fail(cause: Failure): void {
    const { end, title, report } = this.#dependencies;
    report({ type: 'failed', end, failure: cause });
    queueMicrotask(() => this.#destroy(streamError(title, cause)));
  }

  #destroy(error: DwcpError): void {
    this.#reasons.add(error);
    this.#stream.destroy(error);
  }
}

/** What a handler's own calls reject with when the node stops. */
function isInterruption(thrown: unknown): boolean {
  if (thrown instanceof DwcpError) return thrown.code === 'ERR_DWCP_CLOSED';
  return isAbortError(thrown);
}

/** An exception, its cause, and so on. */
function causesOf(thrown: unknown): readonly unknown[] {
  const causes = [thrown];
  for (let last = thrown; last instanceof Error && causes.length < CAUSES_MAX; last = last.cause) {
    causes.push(last.cause);
  }
  return causes;
}
