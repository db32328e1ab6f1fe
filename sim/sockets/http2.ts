/**
 * `node:http2` over simulated sockets. Node's own sends only when the real event loop turns, which
 * never happens during a run. Both ends are simulated, so frames have a simpler encoding than HTTP/2's.
 */
import { EventEmitter } from 'node:events';
import http2, { type IncomingHttpHeaders, type OutgoingHttpHeaders } from 'node:http2';
import net from 'node:net';
import { deserialize, serialize } from 'node:v8';
import { refuse, type Substitutes } from '../tripwires/check.ts';
import { Http2Stream, type SendOptions, type StreamFrame } from './http2-stream.ts';
import { NO_TLS } from './sockets.ts';

type Frame =
  | { readonly type: 'stream'; readonly id: number; readonly frame: StreamFrame }
  | { readonly type: 'settings' | 'ping' | 'pong' }
  | { readonly type: 'goaway'; readonly code: number; readonly data: Uint8Array | undefined };

type Listener = (...args: unknown[]) => void;

const LENGTH_BYTES = 4;
const WITHOUT_BODY = ['GET', 'HEAD', 'DELETE'];
const { NGHTTP2_NO_ERROR, NGHTTP2_CANCEL, NGHTTP2_REFUSED_STREAM } = http2.constants;

export const HTTP2_SUBSTITUTES: Substitutes = {
  'node:http2.createServer': (...args: unknown[]) => createServer(listenerIn(args)),
  'node:http2.createSecureServer': () => refuse('node:http2.createSecureServer', NO_TLS),
  'node:http2.connect': (authority: string | URL, ...rest: unknown[]) => {
    const url = new URL(authority);
    if (url.protocol !== 'http:') refuse('node:http2.connect', NO_TLS);
    const options = rest[0] as http2.ClientSessionOptions | undefined;
    const socket =
      options?.createConnection?.(url, options) ??
      net.connect(Number(url.port || 80), url.hostname);
    const session = new Http2Session(socket as net.Socket, url.host);
    return session.once('connect', listenerIn(rest) ?? (() => {}));
  },
};

function listenerIn(args: readonly unknown[]): Listener | undefined {
  return args.find((each): each is Listener => typeof each === 'function');
}

function createServer(onRequest: Listener | undefined): net.Server {
  const server = net.createServer((socket) => {
    const session = new Http2Session(socket, null);
    session.on('stream', (...args) => server.emit('stream', ...args));
    session.on('error', (error) => server.emit('sessionError', error, session));
    server.emit('session', session);
  });
  server.on('stream', (stream, headers: IncomingHttpHeaders) => {
    if (server.listenerCount('request') === 0) return;
    const rawHeaders = Object.entries(headers).flat().map(String);
    const request = new http2.Http2ServerRequest(stream, headers, {}, rawHeaders);
    server.emit('request', request, new http2.Http2ServerResponse(stream));
  });
  if (onRequest !== undefined) server.on('request', onRequest);
  return Object.assign(server, { setTimeout: () => server });
}

class Http2Session extends EventEmitter {
  readonly socket: net.Socket;
  readonly encrypted = false;
  /** There is no flow control but the socket's. */
  readonly state = {};
  closed = false;
  destroyed = false;
  /** Null on a server. */
  readonly #authority: string | null;
  readonly #streams = new Map<number, Http2Stream>();
  readonly #pings: (() => void)[] = [];
  #unparsed: Buffer = Buffer.alloc(0);
  #lastId = -1;

  constructor(socket: net.Socket, authority: string | null) {
    super();
    this.socket = socket;
    this.#authority = authority;
    socket.on('data', (bytes: Buffer) => this.#parse(bytes));
    socket.on('error', (error) => this.destroy(error)).on('close', () => this.destroy());
    const announce = (): boolean => this.emit('connect', this, socket);
    if (socket.connecting) socket.once('connect', announce);
    else process.nextTick(announce);
    this.#write({ type: 'settings' });
  }

  request(headers: OutgoingHttpHeaders = {}, options: SendOptions = {}): Http2Stream {
    if (this.closed || this.destroyed) {
      const code = 'ERR_HTTP2_INVALID_SESSION';
      throw Object.assign(new Error('The session has been destroyed'), { code });
    }
    const all = {
      ':method': 'GET',
      ':scheme': 'http',
      ':path': '/',
      ':authority': `${this.#authority}`,
      ...headers,
    };
    const stream = this.#open(this.#lastId + 2);
    stream.sendHeaders(all, { endStream: WITHOUT_BODY.includes(all[':method']), ...options });
    return stream;
  }

  send(id: number, frame: StreamFrame, done?: () => void): void {
    this.#write({ type: 'stream', id, frame }, done);
  }

  ping(...args: unknown[]): boolean {
    const sentMs = performance.now();
    this.#pings.push(() => listenerIn(args)?.(null, performance.now() - sentMs, Buffer.alloc(8)));
    this.#write({ type: 'ping' });
    return true;
  }

  goaway(code: number = NGHTTP2_NO_ERROR, _lastId?: number, data?: Uint8Array): void {
    this.#write({ type: 'goaway', code, data });
  }

  close(onClosed?: () => void): void {
    if (this.closed || this.destroyed) return;
    if (onClosed !== undefined) this.once('close', onClosed);
    this.closed = true;
    this.goaway();
    if (this.#streams.size === 0) this.destroy();
  }

  destroy(reason?: Error | number): void {
    if (this.destroyed) return;
    this.destroyed = true;
    const error = reason instanceof Error ? reason : undefined;
    for (const stream of [...this.#streams.values()]) {
      if (error !== undefined) stream.destroy(error);
      else stream.receive({ type: 'reset', code: NGHTTP2_CANCEL });
    }
    this.socket.destroySoon();
    process.nextTick(() => {
      if (error !== undefined) this.emit('error', error);
      this.emit('close');
    });
  }

  setLocalWindowSize(): void {}
  ref(): void {}
  unref(): void {}

  #open(id: number): Http2Stream {
    const stream = new Http2Stream(this, id);
    this.#lastId = id;
    this.#streams.set(id, stream);
    return stream.once('close', () => {
      this.#streams.delete(id);
      if (this.closed && this.#streams.size === 0) this.destroy();
    });
  }

  #write(frame: Frame, done?: () => void): void {
    if (!this.socket.writable) return done?.();
    const body = serialize(frame);
    const length = Buffer.alloc(LENGTH_BYTES);
    length.writeUInt32BE(body.length);
    this.socket.write(Buffer.concat([length, body]), () => done?.());
  }

  #parse(bytes: Buffer): void {
    this.#unparsed = Buffer.concat([this.#unparsed, bytes]);
    while (!this.destroyed && this.#unparsed.length >= LENGTH_BYTES) {
      const end = LENGTH_BYTES + this.#unparsed.readUInt32BE();
      if (this.#unparsed.length < end) return;
      const frame: Frame = deserialize(this.#unparsed.subarray(LENGTH_BYTES, end));
      this.#unparsed = this.#unparsed.subarray(end);
      this.#receive(frame);
    }
  }

  #receive(frame: Frame): void {
    switch (frame.type) {
      case 'stream':
        return this.#receiveOnStream(frame.id, frame.frame);
      case 'settings':
        return void this.emit('remoteSettings', http2.getDefaultSettings());
      case 'ping':
        return this.#write({ type: 'pong' });
      case 'pong':
        return this.#pings.shift()?.();
      case 'goaway':
        this.emit('goaway', frame.code, this.#lastId, frame.data);
        return frame.code === NGHTTP2_NO_ERROR ? this.close() : this.destroy();
    }
  }

  #receiveOnStream(id: number, frame: StreamFrame): void {
    const isNew = this.#authority === null && id > this.#lastId && frame.type === 'headers';
    if (!isNew) return this.#streams.get(id)?.receive(frame);
    if (this.closed) return this.send(id, { type: 'reset', code: NGHTTP2_REFUSED_STREAM });
    const stream = this.#open(id);
    this.emit('stream', stream, frame.headers, 0);
    if (frame.isLast) stream.receive({ type: 'end' });
  }
}
