/** Client streaming of grpc-js. Its messages are bare buffers, which spares it protobuf's copies. */
import type { Readable, Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { handleClientStreamingCall } from '@grpc/grpc-js';
import type { StartNodeOptions } from '../../src/api.ts';
import { openGrpcEnds } from './grpc-ends.ts';
import type { Carrier } from './stream-host.ts';

const PATH = '/bench.Streams/Send';

const passThrough = (bytes: Buffer): Buffer => bytes;

export async function grpcCarrier(
  options: StartNodeOptions,
  read: (stream: Readable) => Promise<void>,
): Promise<Carrier> {
  const handle: handleClientStreamingCall<Buffer, Buffer> = (call, done) =>
    void read(call as Readable).then(() => done(null, Buffer.alloc(0)), done);
  const client = await openGrpcEnds(options, (server) => {
    server.register(PATH, handle, passThrough, passThrough, 'clientStream');
  });
  return (pieces) =>
    new Promise((resolve, reject) => {
      const answered = (error: Error | null): void => (error ? reject(error) : resolve());
      const call = client.makeClientStreamRequest(PATH, passThrough, passThrough, answered);
      pipeline(pieces, call as Writable).catch(reject);
    });
}
