import type { Socket } from 'node:net';

/**
 * When a write finds that the peer of a Unix socket is gone, Node closes the socket and drops the
 * peer's unread last bytes. This lets such a write pass, so that the reader finds the end instead.
 */
export function readToEndAfterBrokenPipe(socket: Socket): Socket {
  const write = socket._write.bind(socket);
  socket._write = (bytes, encoding, done) =>
    write(bytes, encoding, (error?: NodeJS.ErrnoException | null) =>
      done(error?.code === 'EPIPE' ? null : error),
    );
  // Queued writes would otherwise go past `_write`.
  return Object.assign(socket, { _writev: null });
}
