/**
 * Calls this host's own agent through its local socket. Loading the configuration's parsers, TLS,
 * HTTP/2 and gRPC would take most of a short command's time.
 */
import { connect, type Socket } from 'node:net';
import { type AdminCall, type AdminChannel, RESPONSE_BYTES_MAX } from './channel.ts';
import { type CallFailure, CONNECTION_DROPPED, errorOfFailure, FAILURE_CODES } from './failure.ts';
import { encodeFrame, FrameTooLargeError, readFrames } from './local-frames.ts';

const TIMED_OUT: CallFailure = { code: FAILURE_CODES.deadlineExceeded, details: '' };
const DROPPED: CallFailure = { code: FAILURE_CODES.unavailable, details: CONNECTION_DROPPED };

export class LocalChannel implements AdminChannel {
  readonly #path: string;
  readonly #fallback: AdminChannel;
  readonly #sockets = new Set<Socket>();

  /** `fallback` takes a call that cannot connect: the agent is older or off, or the user is not its own. */
  constructor(path: string, fallback: AdminChannel) {
    this.#path = path;
    this.#fallback = fallback;
  }

  async call(call: AdminCall): Promise<void> {
    const socket = connect(this.#path);
    this.#sockets.add(socket);
    socket.once('close', () => this.#sockets.delete(socket));
    call.signal?.addEventListener('abort', () => socket.destroy());
    const isRefused = await new Promise<boolean>((resolve) => {
      socket.on('error', () => resolve(true));
      for (const event of ['connect', 'close']) socket.once(event, () => resolve(false));
    });
    if (isRefused) return await this.#fallback.call(call);
    const failure = await exchange(socket, call);
    if (failure !== null) throw errorOfFailure(failure, this.#path);
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
    this.#fallback.close();
  }
}

async function exchange(socket: Socket, call: AdminCall): Promise<CallFailure | null> {
  let breakReason = DROPPED;
  const timeOut = (): void => {
    breakReason = TIMED_OUT;
    socket.destroy();
  };
  const timer = call.timeoutMs === undefined ? undefined : setTimeout(timeOut, call.timeoutMs);
  const requests = call.requests.map((request) => encodeFrame('message', request));
  socket.write(
    Buffer.concat([encodeFrame('method', call.method), ...requests, encodeFrame('end')]),
  );
  try {
    for await (const { kind, payload } of readFrames(socket, RESPONSE_BYTES_MAX)) {
      if (kind === 'end') return payload.length === 0 ? null : JSON.parse(payload.toString());
      call.onResponse(payload);
    }
  } catch (error) {
    if (error instanceof FrameTooLargeError)
      return { code: FAILURE_CODES.tooLarge, details: error.message };
    if (!socket.destroyed) throw error;
  } finally {
    clearTimeout(timer);
    socket.destroy();
  }
  return breakReason;
}
