/**
 * Serves the admin service on the local socket. Its directory admits only the agent's own user, who
 * could read the host's private key too. So a call counts as one with the host's certificate.
 */
import { once } from 'node:events';
import { chmodSync, mkdirSync, rmSync } from 'node:fs';
import { createServer, type Socket } from 'node:net';
import { dirname } from 'node:path';
import { Readable, Writable } from 'node:stream';
import { fromGrpcFailure, type GrpcFailure } from './error.ts';
import { type CallFailure, FAILURE_CODES } from './failure.ts';
import { encodeFrame, type Frame, FrameTooLargeError, readFrames } from './local-frames.ts';
import { type AdminMethod, adminMethods, type MethodName, REQUEST_BYTES_MAX } from './methods.ts';

/** Answers a call that has the shape of gRPC's. It replies unless the response is a stream. */
export type CallAnswerer = (
  name: MethodName,
  call: object,
  reply: (failure: GrpcFailure | null, response?: object) => void,
) => void;

type Method = AdminMethod<MethodName>;

const ignore = (): void => {};

/** Resolves with the function that closes the server and its connections. */
export async function startLocalServer(path: string, answer: CallAnswerer): Promise<() => void> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  chmodSync(dirname(path), 0o700);
  // An agent that was killed has left its socket.
  rmSync(path, { force: true });
  const sockets = new Set<Socket>();
  const server = createServer((socket) => {
    sockets.add(socket);
    socket.on('error', ignore).once('close', () => sockets.delete(socket));
    serve(socket, answer).catch((error: Error) => endCall(socket, failureOf(error)));
  });
  await once(server.listen(path), 'listening');
  // Accepting fails while the agent has no descriptors left.
  server.on('error', ignore);
  return () => {
    server.close();
    for (const socket of sockets) socket.destroy();
  };
}

async function serve(socket: Socket, answer: CallAnswerer): Promise<void> {
  const frames = readFrames(socket, REQUEST_BYTES_MAX);
  const name = (await nextFrame(frames)).payload.toString() as MethodName;
  if (!Object.hasOwn(adminMethods, name))
    return endCall(socket, { code: FAILURE_CODES.unimplemented, details: '' });
  const method = adminMethods[name] as Method;
  const reply = (failure: GrpcFailure | null, response: object = {}): void => {
    if (failure === null) socket.write(encodeFrame('message', method.responseSerialize(response)));
    endCall(socket, failure && fromGrpcFailure(failure));
  };
  const requests = readRequests(frames, method);
  // The stream reads ahead, and so may fail after its handler has stopped listening.
  if (method.requestStream) return answer(name, Readable.from(requests).on('error', ignore), reply);
  const { value: request } = await requests.next();
  if (request === undefined) throw new Error('a call without a request');
  const call = method.responseStream ? responseStream(socket, method) : {};
  answer(name, Object.assign(call, { request }), reply);
}

/** Throws if the connection breaks before the end, so that half an upload is never taken for a whole. */
async function* readRequests(
  frames: AsyncIterator<Frame, void>,
  method: Method,
): AsyncGenerator<object, void> {
  for (let frame = await nextFrame(frames); frame.kind !== 'end'; frame = await nextFrame(frames))
    yield method.requestDeserialize(frame.payload);
}

async function nextFrame(frames: AsyncIterator<Frame, void>): Promise<Frame> {
  const next = await frames.next();
  if (next.done) throw new Error('the command ended in the middle of a call');
  return next.value;
}

function responseStream(socket: Socket, method: Method): Writable {
  const stream = new Writable({
    objectMode: true,
    write(response, _encoding, written) {
      socket.write(encodeFrame('message', method.responseSerialize(response)), () => written());
    },
  });
  stream.once('finish', () => endCall(socket, null));
  stream.on('error', (failure) => endCall(socket, fromGrpcFailure(failure as never)));
  socket.once('close', () => Object.assign(stream, { cancelled: true }).emit('cancelled'));
  return stream;
}

/** Reads on, or a command that is still sending would get an error in place of the answer. */
function endCall(socket: Socket, failure: CallFailure | null): void {
  socket.end(encodeFrame('end', failure === null ? '' : JSON.stringify(failure)));
  socket.removeAllListeners('readable').resume();
}

function failureOf(error: Error): CallFailure {
  const isTooLarge = error instanceof FrameTooLargeError;
  return { code: FAILURE_CODES[isTooLarge ? 'tooLarge' : 'internal'], details: error.message };
}
