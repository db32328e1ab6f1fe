/**
 * A minimal gRPC server for unary calls over plain HTTP/2. The gRPC library's server would cost
 * more per call than the commit that is being measured.
 */
import { once } from 'node:events';
import { createServer, type ServerHttp2Stream } from 'node:http2';
import type { AddressInfo } from 'node:net';

export type UnaryMethod = (request: Buffer) => Promise<Uint8Array>;

const PREFIX_BYTES = 5;
/** Large enough that concurrent calls on one connection never wait for HTTP/2 flow control. */
const WINDOW_BYTES = 4 * 2 ** 20;
const UNIMPLEMENTED = 12;
const UNAVAILABLE = 14;
const HEADERS = { ':status': 200, 'content-type': 'application/grpc' } as const;

/** Listens on 127.0.0.1 and resolves with the chosen port. */
export async function serveUnary(methods: Readonly<Record<string, UnaryMethod>>): Promise<number> {
  const server = createServer();
  server.on('session', (session) => {
    session.once('connect', () => session.setLocalWindowSize(WINDOW_BYTES));
  });
  server.on('stream', (stream, headers) => {
    const chunks: Buffer[] = [];
    // Ignore stream errors: the client has cancelled the call.
    stream.on('error', () => {});
    stream.on('data', (chunk: Buffer) => chunks.push(chunk));
    stream.on('end', () => {
      const [first] = chunks;
      const body = chunks.length === 1 && first !== undefined ? first : Buffer.concat(chunks);
      const method = methods[String(headers[':path'])];
      const isPlain = body.length >= PREFIX_BYTES && body[0] === 0;
      if (method === undefined || !isPlain) return refuse(stream, UNIMPLEMENTED, 'unknown call');
      const end = PREFIX_BYTES + body.readUInt32BE(1);
      if (body.length !== end) return refuse(stream, UNIMPLEMENTED, 'not one message');
      method(body.subarray(PREFIX_BYTES)).then(
        (bytes) => stream.destroyed || reply(stream, bytes),
        (error: Error) => stream.destroyed || refuse(stream, UNAVAILABLE, error.message),
      );
    });
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return (server.address() as AddressInfo).port;
}

function reply(stream: ServerHttp2Stream, bytes: Uint8Array): void {
  const message = Buffer.alloc(PREFIX_BYTES + bytes.length);
  message.writeUInt32BE(bytes.length, 1);
  message.set(bytes, PREFIX_BYTES);
  stream.respond(HEADERS, { waitForTrailers: true });
  stream.once('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }));
  stream.end(message);
}

function refuse(stream: ServerHttp2Stream, code: number, why: string): void {
  const status = { 'grpc-status': String(code), 'grpc-message': encodeURIComponent(why) };
  stream.respond({ ...HEADERS, ...status }, { endStream: true });
}
