/** Calls an agent by gRPC, with mutual TLS. */
import { Client, type ServiceError } from '@grpc/grpc-js';
import type { NodeIdentity } from '../../identity/authority.ts';
import type { HostPort } from '../../ports/transport.ts';
import { formatAddress } from '../../util/input/address.ts';
import { type AdminCall, type AdminChannel, RESPONSE_BYTES_MAX } from './channel.ts';
import { fromGrpcFailure } from './error.ts';
import { errorOfFailure } from './failure.ts';
import { adminMethods } from './methods.ts';
import { clientCredentials } from './tls.ts';

export interface GrpcChannelOptions {
  readonly address: HostPort;
  readonly identity: NodeIdentity;
  /** The host name that the agent's certificate must have. Null accepts any from our CA. */
  readonly expectedNode: string | null;
}

export class GrpcChannel implements AdminChannel {
  readonly #client: Client;
  readonly #address: string;

  constructor({ address, identity, expectedNode }: GrpcChannelOptions) {
    this.#address = formatAddress(address);
    this.#client = new Client(this.#address, clientCredentials(identity, expectedNode), {
      // The credentials check the node id. Older certificates have no DNS name.
      'grpc.ssl_target_name_override': 'dwcp',
      'grpc.max_receive_message_length': RESPONSE_BYTES_MAX,
      'grpc.enable_channelz': 0,
    });
  }

  /** On the wire, every kind of call is a stream in both directions. */
  call({ method, requests, onResponse, timeoutMs = Infinity, signal }: AdminCall): Promise<void> {
    const unchanged = (bytes: Buffer): Buffer => bytes;
    const options = { deadline: Date.now() + timeoutMs };
    const { path } = adminMethods[method];
    const stream = this.#client.makeBidiStreamRequest(path, unchanged, unchanged, options);
    signal?.addEventListener('abort', () => stream.cancel());
    for (const request of requests) stream.write(request);
    stream.end();
    return new Promise((resolve, reject) => {
      stream.on('end', resolve).on('data', (message: Buffer) => {
        try {
          onResponse(message);
        } catch (error) {
          reject(error);
          stream.cancel();
        }
      });
      stream.on('error', (error: ServiceError) =>
        reject(errorOfFailure(fromGrpcFailure(error), this.#address, error)),
      );
    });
  }

  close(): void {
    this.#client.close();
  }
}
