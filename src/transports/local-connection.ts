/**
 * Implements `LocalConnection`. The socket stays paused, so that native code can read its data,
 * unless `tap` routes a direction through JavaScript for inspection.
 */
import { closeSync } from 'node:fs';
import { Socket } from 'node:net';
import { Transform } from 'node:stream';
import { type NativePageCache, socketPair, startTranscoder } from '../native.ts';
import type { LocalConnection, Look } from '../ports/local-sockets.ts';
import { descriptorOf } from '../util/socket-descriptor.ts';

export function connectionOf(socket: Socket, cache: NativePageCache | null): LocalConnection {
  socket.on('error', () => {});
  const taps: { inner: Socket; outerFd: number }[] = [];
  return {
    get fd() {
      return descriptorOf(socket);
    },
    tap: (way, look, onEnd) => {
      const [innerFd, outerFd] = socketPair();
      const inner = new Socket({ fd: innerFd, allowHalfOpen: true });
      taps.push({ inner, outerFd });
      if (way === 'fromProgram') lead(socket, inner, look, onEnd);
      else lead(inner, socket, look, onEnd);
      return outerFd;
    },
    transcode: (readFd, onBroken) => startTranscoder(readFd, descriptorOf(socket), cache, onBroken),
    close: () => {
      socket.destroy();
      for (const { inner, outerFd } of taps.splice(0)) {
        inner.destroy();
        closeSync(outerFd);
      }
    },
  };
}

function lead(from: Socket, to: Socket, look: Look, onEnd: (reason: string | null) => void): void {
  const looking = new Transform({
    transform: (piece: Buffer, _, done) =>
      look(piece, (objection) => done(objection === null ? null : new Error(objection), piece)),
  });
  for (const stream of [from, looking, to])
    stream.on('error', (error: Error) => onEnd(error.message));
  from
    .pipe(looking)
    .pipe(to)
    .once('finish', () => onEnd(null));
}
