/** A server and a client of plain grpc-js with mutual TLS, on a host's own port and certificate. */
import { readFileSync } from 'node:fs';
import { promisify } from 'node:util';
import * as grpc from '@grpc/grpc-js';
import type { StartNodeOptions } from '../../src/api.ts';
import { assert } from '../../src/util/assert.ts';

const OPTIONS: grpc.ChannelOptions = {
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  'grpc.enable_http_proxy': 0,
  'grpc.max_receive_message_length': -1,
  'grpc-node.flow_control_window': 8 * 2 ** 20,
  // The hosts' certificates name a node and no address.
  'grpc.ssl_target_name_override': 'localhost',
};

/** Serves the methods that `register` adds, and returns a client of the other host. */
export async function openGrpcEnds(
  { listen, peers: [peer], identity }: StartNodeOptions,
  register: (server: grpc.Server) => void,
): Promise<grpc.Client> {
  assert(peer !== undefined, 'there are two hosts');
  const ca = readFileSync(identity.caFile);
  const [key, certificate] = [readFileSync(identity.keyFile), readFileSync(identity.certFile)];
  const server = new grpc.Server(OPTIONS);
  register(server);
  const pair = { private_key: key, cert_chain: certificate };
  const serverTls = grpc.ServerCredentials.createSsl(ca, [pair], true);
  await promisify(server.bindAsync.bind(server))(`${listen.host}:${listen.port}`, serverTls);
  const verify = { checkServerIdentity: () => undefined };
  const clientTls = grpc.credentials.createSsl(ca, key, certificate, verify);
  return new grpc.Client(`${peer.host}:${peer.port}`, clientTls, OPTIONS);
}
