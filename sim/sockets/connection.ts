/**
 * Joins a real `net.Socket` to one end of a simulated TCP connection. It takes the place of the
 * socket's native handle, so the socket's own code keeps its states, events and errors.
 */
import { AsyncResource } from 'node:async_hooks';
import type net from 'node:net';
import type { TcpEnd, TcpEvent } from '../transport/tcp-end.ts';
import { SimulatedHandle } from '../tripwires/handles.ts';
import { addressInfo, systemError } from './addresses.ts';

/** What travels over the connection. The sender has finished after `end`, but may still read. */
type Segment =
  | { readonly type: 'bytes'; readonly bytes: Buffer }
  | { readonly type: 'read'; readonly byteCount: number }
  | { readonly type: 'end' };

type Chunk = string | Uint8Array;
type Done = (error?: Error) => void;

/** The parts of `net.Socket` that have no public name. */
interface SocketInternals {
  _handle: object | null;
  _writeGeneric(isVector: boolean, data: unknown, encoding: BufferEncoding, done: Done): void;
  _reset(): void;
}

export interface ConnectionDependencies {
  /** Runs `callback` in a later event of the current process. */
  soon(callback: () => void): void;
  /** Runs `callback` at once, and reports its exception as uncaught. */
  call(callback: () => void): void;
  onActivity(socket: net.Socket): void;
}

const SEGMENT_BYTES_MAX = 64 * 1024;
/** What both kernels buffer before a writer has to wait for its reader. */
const WINDOW_BYTES = 4 * SEGMENT_BYTES_MAX;

export class Connection extends SimulatedHandle {
  /** The socket reads these three, and sets `reading` while it wants more bytes. */
  reading = false;
  bytesRead = 0;
  bytesWritten = 0;
  readonly #socket: net.Socket;
  readonly #dependencies: ConnectionDependencies;
  /** The async context of whoever made the connection, and with it its process. */
  readonly #context = new AsyncResource('SimSocket');
  #end: TcpEnd | null = null;
  #ports = { local: 0, remote: 0 };
  #windowBytes = WINDOW_BYTES;
  #reportedBytesRead = 0;
  #waitingWrite: { rest: Buffer; readonly done: Done } | null = null;
  #hasKeepalive = false;
  #hasPeerEnded = false;

  constructor(socket: net.Socket, dependencies: ConnectionDependencies) {
    super();
    this.#socket = socket;
    this.#dependencies = dependencies;
    const internals = socket as unknown as SocketInternals;
    internals._handle = this;
    internals._writeGeneric = (isVector, data, encoding, done) => {
      const chunks = isVector
        ? (data as { chunk: Chunk; encoding: BufferEncoding }[])
        : [{ chunk: data as Chunk, encoding }];
      this.#write(
        Buffer.concat(chunks.map(({ chunk, encoding }) => bytesOf(chunk, encoding))),
        done,
      );
    };
    socket.resetAndDestroy = () => {
      internals._reset();
      return socket;
    };
  }

  /** Runs `callback` as the socket's owner. */
  run(callback: () => void): void {
    this.#context.runInAsyncScope(() => this.#dependencies.call(callback));
  }

  open(end: TcpEnd, ports: { readonly local: number; readonly remote: number }): void {
    this.#end = end;
    this.#ports = ports;
    end.hasKeepalive = this.#hasKeepalive;
    end.subscribe((event) => this.run(() => this.#receive(event)));
    this.#flush();
  }

  #write(bytes: Buffer, done: Done): void {
    this.#waitingWrite = { rest: bytes, done };
    this.#flush();
  }

  #flush(): void {
    const write = this.#waitingWrite;
    if (write === null || this.#end === null) return;
    while (write.rest.length > 0 && this.#windowBytes > 0) {
      const bytes = write.rest.subarray(0, SEGMENT_BYTES_MAX);
      write.rest = write.rest.subarray(bytes.length);
      this.#windowBytes -= bytes.length;
      this.bytesWritten += bytes.length;
      this.#send({ type: 'bytes', bytes }, bytes.length);
      this.#dependencies.onActivity(this.#socket);
    }
    if (write.rest.length > 0) return;
    this.#waitingWrite = null;
    write.done();
  }

  /** The trace leaves out the bytes, because WebSocket masks them with real randomness. */
  #send(segment: Segment, byteCount: number = 0): void {
    this.#end?.send(segment, byteCount, `${segment.type} ${byteCount}`);
  }

  #receive(event: TcpEvent): void {
    if (event.type === 'writable' || this.#socket.destroyed) return;
    if (event.type === 'broken') return void this.#socket.destroy(systemError('read', event.errno));
    if (event.type === 'ended') return this.#onPeerClosed();
    const segment = event.data as Segment;
    if (segment.type === 'end') return this.#onPeerEnded();
    if (segment.type === 'bytes') return this.#onBytes(segment.bytes);
    this.#windowBytes += segment.byteCount;
    this.#flush();
  }

  #onBytes(bytes: Buffer): void {
    this.bytesRead += bytes.length;
    this.#dependencies.onActivity(this.#socket);
    this.reading = this.#socket.push(bytes);
    if (this.reading) this.readStart();
  }

  #onPeerEnded(): void {
    if (this.#hasPeerEnded) return;
    this.#hasPeerEnded = true;
    this.#socket.push(null);
    this.#socket.read(0);
  }

  /** Nobody will read what still waits, so the peer's kernel must get to answer it with a reset. */
  #onPeerClosed(): void {
    this.#windowBytes = Infinity;
    this.#flush();
    this.#onPeerEnded();
  }

  // The rest is what the socket calls on its handle.

  getAsyncId(): number {
    return this.#context.asyncId();
  }

  readStart(): void {
    const byteCount = this.bytesRead - this.#reportedBytesRead;
    if (byteCount < SEGMENT_BYTES_MAX) return;
    this.#reportedBytesRead = this.bytesRead;
    this.#send({ type: 'read', byteCount });
  }

  readStop(): void {}

  /** 1 tells the socket that the shutdown is complete. */
  shutdown(): number {
    this.#send({ type: 'end' });
    return 1;
  }

  close(onClosed: () => void): void {
    this.#end?.close();
    const unfinished = this.#waitingWrite;
    this.#waitingWrite = null;
    this.#context.runInAsyncScope(() =>
      this.#dependencies.soon(() => {
        unfinished?.done(systemError('write', 'ECANCELED'));
        onClosed();
      }),
    );
  }

  reset(onClosed: () => void): void {
    this.#end?.abort();
    this.close(onClosed);
  }

  setKeepAlive(isOn: boolean): void {
    this.#hasKeepalive = isOn;
    if (this.#end !== null) this.#end.hasKeepalive = isOn;
  }

  getsockname(out: object): void {
    if (this.#end !== null) Object.assign(out, addressInfo(this.#end.host.name, this.#ports.local));
  }

  getpeername(out: object): void {
    if (this.#end !== null)
      Object.assign(out, addressInfo(this.#end.remote.name, this.#ports.remote));
  }
}

function bytesOf(chunk: Chunk, encoding: BufferEncoding): Uint8Array {
  return typeof chunk === 'string' ? Buffer.from(chunk, encoding) : chunk;
}
