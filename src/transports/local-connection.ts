/**
 * Implements `LocalConnection`. The socket stays paused, so that native code can read its data,
 * unless `tap` routes a direction through JavaScript for inspection.
 */
import { closeSync } from 'node:fs';
import { Socket } from 'node:net';
import { Transform } from 'node:stream';
import { type NativePageCache, socketPair, startTranscoder } from '../native.ts';
import type { DataInspector, LocalConnection } from '../ports/local-sockets.ts';
import { descriptorOf } from '../util/socket-descriptor.ts';

export function localConnectionOf(socket: Socket, cache: NativePageCache | null): LocalConnection {
  socket.on('error', () => {});
  const taps: { inner: Socket; handedOutFd: number }[] = [];
  return {
    get fd() {
      return descriptorOf(socket);
    },
    tap: (direction, inspect, onEnd) => {
      const [innerFd, handedOutFd] = socketPair();
      const inner = new Socket({ fd: innerFd, allowHalfOpen: true });
      taps.push({ inner, handedOutFd });
      if (direction === 'fromProgram') pipeWithInspection(socket, inner, inspect, onEnd);
      else pipeWithInspection(inner, socket, inspect, onEnd);
      return handedOutFd;
    },
    startTranscoder: (readFd, onBroken) =>
      startTranscoder(readFd, descriptorOf(socket), cache, onBroken),
    close: () => {
      socket.destroy();
      for (const { inner, handedOutFd } of taps.splice(0)) {
        inner.destroy();
        closeSync(handedOutFd);
      }
    },
  };
}

function pipeWithInspection(
  from: Socket,
  to: Socket,
  inspect: DataInspector,
  onEnd: (reason: string | null) => void,
): void {
  const inspectingStream = new Transform({
    transform: (piece: Buffer, _, done) =>
      inspect(piece, (objection) => done(objection === null ? null : new Error(objection), piece)),
  });
  for (const stream of [from, inspectingStream, to])
    stream.on('error', (error: Error) => onEnd(error.message));
  from
    .pipe(inspectingStream)
    .pipe(to)
    .once('finish', () => onEnd(null));
}
