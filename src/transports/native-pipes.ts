/** Implements pipes: a socket pair connects JavaScript to one of the engine's byte transfers. */
import { closeSync } from 'node:fs';
import { type OnReadOpts, Socket, type SocketConstructorOpts } from 'node:net';
import { socketPair } from '../native.ts';
import type {
  BulkLink,
  ByteReceiveEvent,
  ByteSendEvent,
  PipeListener,
  PipeOptions,
  PipeReader,
  PipeWriter,
} from '../ports/transport.ts';
import { DwcpError } from '../util/errors.ts';

/** Successive reads share a buffer of this size, so that a short read wastes no memory. */
const SLAB_BYTES = 256 * 1024;
const READ_BYTES_MIN = 16 * 1024;
/** The engine closes its socket only when the transfer fails, and then reports the cause itself. */
const CLOSED_BY_ENGINE: readonly unknown[] = ['EPIPE', 'ECONNRESET'];

export function writePipe(link: BulkLink, options: PipeOptions): PipeWriter {
  const { socket, close } = connect(options, { readable: false }, (listenPath, listener) =>
    link.sendBytes({ ...options, listenPath }, listener),
  );
  return {
    // The engine may empty the socket as fast as it is filled. Without `setImmediate`, a writer
    // that never has to wait would keep the event loop, and so consensus, from running.
    write: (bytes, done) =>
      void socket.write(bytes, (error) => setImmediate(() => error || socket.destroyed || done())),
    close,
  };
}

export function readPipe(link: BulkLink, options: PipeOptions, onBytes: PipeListener): PipeReader {
  let free = Buffer.alloc(0);
  const onread: OnReadOpts = {
    buffer: () => {
      if (free.length < READ_BYTES_MIN) free = Buffer.allocUnsafeSlow(SLAB_BYTES);
      return free;
    },
    callback: (count) => {
      const bytes = free.subarray(0, count);
      free = free.subarray(count);
      return onBytes(bytes);
    },
  };
  const { socket, close } = connect(options, { writable: false, onread }, (connectPath, listener) =>
    link.receiveBytes({ ...options, connectPath }, listener),
  );
  return { resume: () => void socket.resume(), close };
}

type OpenTransfer = (
  fd: number,
  listener: (event: ByteSendEvent | ByteReceiveEvent) => void,
) => { close(): void };

function connect(
  { onFailure }: PipeOptions,
  socketOptions: SocketConstructorOpts & { readonly onread?: OnReadOpts },
  open: OpenTransfer,
): { readonly socket: Socket; readonly close: () => void } {
  const [ours, engines] = socketPair();
  const socket = new Socket({ ...socketOptions, fd: ours });
  socket.on('error', (cause: NodeJS.ErrnoException) => {
    if (CLOSED_BY_ENGINE.includes(cause.code)) return;
    const hint = "Check this host's free memory.";
    onFailure(
      new DwcpError('ERR_DWCP_NATIVE', `a local socket failed: ${cause.code}`, { cause, hint }),
    );
  });
  try {
    const transfer = open(engines, (event) => event.type === 'failed' && onFailure(event.error));
    const close = (): void => {
      transfer.close();
      socket.destroy();
    };
    return { socket, close };
  } catch (error) {
    socket.destroy();
    throw error;
  } finally {
    closeSync(engines);
  }
}
