/** One authenticated control connection, which carries frames. */
import type { TLSSocket } from 'node:tls';
import { sockets } from '../native/sockets.ts';
import type { CongestionControl, ControlChannel, ControlEvent } from '../ports/transport.ts';
import { assert } from '../util/assert.ts';
import { DwcpError } from '../util/errors.ts';
import { descriptorOf } from '../util/socket-descriptor.ts';
import { encodeFrame, FrameDecoder } from './frame-decoder.ts';

const EXPORTER_LABEL = 'EXPORTER-dwcp-link';
const EXPORTED_SECRET_BYTES = 32;
/** The time that a closed channel gets to flush its queued frames. */
const LINGER_MS = 2000;

export interface ControlChannelLimits {
  readonly maxFrameBytes: number;
  readonly maxBufferedBytes: number;
  readonly handshakeTimeoutMs: number;
  readonly maxPendingHandshakes: number;
}

export class TlsChannel implements ControlChannel {
  readonly peer: string;
  readonly secret: Uint8Array;
  readonly #socket: TLSSocket;
  readonly #limits: ControlChannelLimits;
  readonly #decoder: FrameDecoder;
  #listener: ((event: ControlEvent) => void) | null = null;
  #error: DwcpError | null = null;
  #isClosed = false;
  #isCloseReported = false;

  constructor(socket: TLSSocket, peer: string, limits: ControlChannelLimits) {
    this.peer = peer;
    this.secret = new Uint8Array(
      socket.exportKeyingMaterial(EXPORTED_SECRET_BYTES, EXPORTER_LABEL, Buffer.alloc(0)),
    );
    this.#socket = socket;
    this.#limits = limits;
    this.#decoder = new FrameDecoder(limits.maxFrameBytes);
    socket.setNoDelay(true);
    socket.on('error', (cause) => {
      this.#error ??= new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `lost the connection to ${peer}`, {
        cause,
        hint: 'It reconnects automatically. If it stays down, check the network and that agent.',
      });
    });
    socket.on('close', () => this.#onClose());
    // A half-closed channel is useless, so close it when the peer ends its side.
    socket.on('end', () => this.close());
  }

  subscribe(listener: (event: ControlEvent) => void): void {
    assert(this.#listener === null, 'a channel is subscribed once');
    this.#listener = listener;
    if (this.#socket.destroyed) setImmediate(() => this.#report());
    else this.#socket.on('data', (chunk: Buffer) => this.#onData(chunk));
  }

  send(frame: Uint8Array): 'accepted' | 'full' | 'closed' {
    assert(frame.length <= this.#limits.maxFrameBytes, `a frame within bounds: ${frame.length}`);
    if (this.#isClosed || !this.#socket.writable) return 'closed';
    const bytes = encodeFrame(frame);
    if (this.#socket.writableLength + bytes.length > this.#limits.maxBufferedBytes) return 'full';
    this.#socket.write(bytes);
    return 'accepted';
  }

  setCongestionControl(name: CongestionControl): void {
    sockets.setCongestionControl(descriptorOf(this.#socket), name);
  }

  close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#socket.destroySoon();
    if (this.#listener === null) this.#socket.resume();
    const timer = setTimeout(() => this.#socket.destroy(), LINGER_MS);
    this.#socket.once('close', () => clearTimeout(timer));
  }

  /** Closes the channel at once, and reports `error` to the listener. */
  fail(error: DwcpError): void {
    this.#error ??= error;
    this.#isClosed = true;
    this.#socket.destroy();
  }

  #onData(chunk: Uint8Array): void {
    try {
      for (const frame of this.#decoder.write(chunk)) {
        if (!this.#isClosed) this.#listener?.({ type: 'frame', frame });
      }
    } catch (error) {
      if (!(error instanceof DwcpError)) throw error;
      this.fail(error);
    }
  }

  #onClose(): void {
    this.#isClosed = true;
    if (this.#listener !== null) this.#report();
  }

  #report(): void {
    if (this.#isCloseReported) return;
    this.#isCloseReported = true;
    this.#listener?.({ type: 'closed', error: this.#error });
  }
}
