/** A unary call and client streaming of grpc-js, with mutual TLS on a host's own port and certificate. */
import { readFileSync } from 'node:fs';
import type { Readable, Writable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';
import { ECHO_TYPE, type Echo, type StartCalls } from './calls.ts';

const ASK = '/bench.Calls/Ask';
const SEND = '/bench.Calls/Send';
const OPTIONS: grpc.ChannelOptions = {
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.max_receive_message_length': -1,
  'grpc-node.flow_control_window': 8 * 2 ** 20,
  // The hosts' certificates name a node and no address.
  'grpc.ssl_target_name_override': 'localhost',
};

const encode = (message: Echo): Buffer => ECHO_TYPE.encode(message).finish() as Buffer;
const decode = (bytes: Buffer): Echo => ECHO_TYPE.decode(bytes) as unknown as Echo;
/** A stream's messages are bare buffers, which spares grpc-js protobuf's copies. */
const passThrough = (bytes: Buffer): Buffer => bytes;

export const startCalls: StartCalls = async (options, read) => {
  const echo: grpc.handleUnaryCall<Echo, Echo> = ({ request }, done) => done(null, request);
  const receive: grpc.handleClientStreamingCall<Buffer, Buffer> = (call, done) =>
    void read(call as Readable).then(() => done(null, Buffer.alloc(0)), done);
  const server = new grpc.Server(OPTIONS);
  server.register(ASK, echo, encode, decode, 'unary');
  server.register(SEND, receive, passThrough, passThrough, 'clientStream');
  const client = await connect(server, options);
  return {
    ask: (message) =>
      new Promise((resolve, reject) => {
        client.makeUnaryRequest(ASK, encode, decode, message, (error, reply) =>
          reply === undefined ? reject(error) : resolve(reply),
        );
      }),
    send: (pieces) =>
      new Promise((resolve, reject) => {
        const answered = (error: Error | null): void => (error ? reject(error) : resolve());
        const call = client.makeClientStreamRequest(SEND, passThrough, passThrough, answered);
        pipeline(pieces, call as Writable).catch(reject);
      }),
  };
};

/** Lets `server` listen, and returns a client of the other host. */
async function connect(
  server: grpc.Server,
  { listen, peers: [peer], identity }: StartNodeOptions,
): Promise<grpc.Client> {
  assert(peer !== undefined, 'there are two hosts');
  const ca = readFileSync(identity.caFile);
  const [key, certificate] = [readFileSync(identity.keyFile), readFileSync(identity.certFile)];
  const pair = { private_key: key, cert_chain: certificate };
  const serverTls = grpc.ServerCredentials.createSsl(ca, [pair], true);
  await promisify(server.bindAsync.bind(server))(`${listen.host}:${listen.port}`, serverTls);
  const verify = { checkServerIdentity: () => undefined };
  const clientTls = grpc.credentials.createSsl(ca, key, certificate, verify);
  return new grpc.Client(`${peer.host}:${peer.port}`, clientTls, OPTIONS);
}
