/** A stream of the simulated `node:http2`, with the part of Node's interface that requests and gRPC use. */
import { constants, type IncomingHttpHeaders, type OutgoingHttpHeaders } from 'node:http2';
import { Duplex } from 'node:stream';

export type StreamFrame =
  | {
      readonly type: 'headers' | 'trailers';
      readonly headers: IncomingHttpHeaders;
      readonly isLast: boolean;
    }
  | { readonly type: 'data'; readonly bytes: Uint8Array }
  | { readonly type: 'end' }
  | { readonly type: 'reset'; readonly code: number };

/** What a stream needs of its session. */
export interface StreamCarrier {
  send(id: number, frame: StreamFrame, done?: () => void): void;
}

export interface SendOptions {
  readonly endStream?: boolean | undefined;
  readonly waitForTrailers?: boolean | undefined;
}

const { NGHTTP2_NO_ERROR, NGHTTP2_CANCEL, NGHTTP2_INTERNAL_ERROR, NGHTTP2_FLAG_END_STREAM } =
  constants;

export class Http2Stream extends Duplex {
  readonly id: number;
  readonly session: StreamCarrier;
  rstCode: number = NGHTTP2_NO_ERROR;
  headersSent = false;
  aborted = false;
  #waitsForTrailers = false;
  #hasSentLast = false;
  #hasReceivedLast = false;
  #isReset = false;

  constructor(session: StreamCarrier, id: number) {
    super({ autoDestroy: false });
    this.session = session;
    this.id = id;
    Object.defineProperty(this, 'closed', { get: () => this.#isClosed });
    this.once('end', () => this.#destroyIfClosed());
  }

  get #isClosed(): boolean {
    return this.#isReset || (this.#hasSentLast && this.#hasReceivedLast);
  }

  sendHeaders(headers: OutgoingHttpHeaders, options: SendOptions): void {
    this.headersSent = true;
    this.#waitsForTrailers = options.waitForTrailers === true;
    const isLast = options.endStream === true;
    this.#send({ type: 'headers', headers: asReceived(headers), isLast }, isLast);
    if (isLast) this.end();
  }

  respond(headers: OutgoingHttpHeaders = {}, options: SendOptions = {}): void {
    this.sendHeaders({ ':status': 200, ...headers }, options);
  }

  sendTrailers(headers: OutgoingHttpHeaders): void {
    this.#send({ type: 'trailers', headers: asReceived(headers), isLast: true }, true);
  }

  close(code: number = NGHTTP2_NO_ERROR, onClosed?: () => void): void {
    if (onClosed !== undefined) this.once('close', onClosed);
    if (this.#isClosed) return;
    this.#send({ type: 'reset', code });
    this.receive({ type: 'reset', code });
  }

  receive(frame: StreamFrame): void {
    if (this.#isClosed) return;
    if (frame.type === 'data') return void this.push(frame.bytes);
    if (frame.type === 'reset') return this.#onReset(frame.code);
    if (frame.type !== 'end') {
      const flags = frame.isLast ? NGHTTP2_FLAG_END_STREAM : 0;
      this.emit(frame.type === 'headers' ? 'response' : 'trailers', frame.headers, flags);
      if (!frame.isLast) return;
    }
    this.#hasReceivedLast = true;
    this.push(null);
    this.read(0);
  }

  override _read(): void {}

  override _write(bytes: Buffer, _encoding: string, done: () => void): void {
    if (!this.headersSent) this.respond();
    if (this.#isClosed) done();
    else this.session.send(this.id, { type: 'data', bytes }, done);
  }

  override _final(done: () => void): void {
    if (!this.headersSent) this.respond();
    if (!(this.#waitsForTrailers && this.emit('wantTrailers'))) this.#send({ type: 'end' }, true);
    done();
  }

  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    this.close(error === null ? NGHTTP2_CANCEL : NGHTTP2_INTERNAL_ERROR);
    done(error);
  }

  #send(frame: StreamFrame, isLast: boolean = false): void {
    if (this.#isReset || (this.#hasSentLast && frame.type !== 'reset')) return;
    this.session.send(this.id, frame);
    if (!isLast) return;
    this.#hasSentLast = true;
    process.nextTick(() => this.#destroyIfClosed());
  }

  #onReset(code: number): void {
    this.#isReset = true;
    this.rstCode = code;
    this.aborted = !this.writableEnded;
    if (this.aborted) this.emit('aborted');
    if (code === NGHTTP2_NO_ERROR && !this.readableEnded) {
      this.push(null);
      return void this.read(0);
    }
    const isOrderly = code === NGHTTP2_NO_ERROR || code === NGHTTP2_CANCEL;
    const what = `Stream closed with error code ${code}`;
    this.destroy(
      isOrderly ? undefined : Object.assign(new Error(what), { code: 'ERR_HTTP2_STREAM_ERROR' }),
    );
  }

  /** The stream stays until its reader has had everything. */
  #destroyIfClosed(): void {
    if (
      this.#isClosed &&
      (this.readableEnded || (this.readableFlowing === null && this.readableLength === 0))
    )
      this.destroy();
  }
}

/** The peer sees lower-case names, text for all values but the status, and one value for each name. */
function asReceived(headers: OutgoingHttpHeaders): IncomingHttpHeaders {
  const entries = Object.entries(headers).flatMap(([name, value]): [string, unknown][] => {
    if (value === undefined) return [];
    const lower = name.toLowerCase();
    if (lower === ':status') return [[lower, Number(value)]];
    return [[lower, lower === 'set-cookie' ? [value].flat() : [value].flat().join(', ')]];
  });
  return Object.fromEntries(entries) as IncomingHttpHeaders;
}
