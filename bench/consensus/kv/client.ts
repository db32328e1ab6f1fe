/** A gRPC client for one etcd member or one dwcp benchmark member, over a single connection. */
import { Client, credentials, Metadata } from '@grpc/grpc-js';
import { PUT, PutRequest, RANGE, RangeAnswer, RangeRequest, STATUS, StatusAnswer } from './wire.ts';

const ANSWER_WITHIN_MS = 20_000;
const MESSAGE_BYTES_MAX = 16 * 2 ** 20;

export class KvClient {
  readonly address: string;
  readonly #client: Client;

  constructor(address: string) {
    this.address = address;
    this.#client = new Client(address, credentials.createInsecure(), {
      'grpc.max_receive_message_length': MESSAGE_BYTES_MAX,
    });
  }

  put(key: Uint8Array, value: Uint8Array): Promise<unknown> {
    return this.#call(PUT, PutRequest.encode({ key, value }));
  }

  async range(key: Uint8Array, serializable: boolean): Promise<RangeAnswer> {
    return RangeAnswer.decode(await this.#call(RANGE, RangeRequest.encode({ key, serializable })));
  }

  /** Only etcd answers this. */
  async isLeader(): Promise<boolean> {
    const { header, leader } = StatusAnswer.decode(await this.#call(STATUS, Buffer.alloc(0)));
    return String(leader) === String(header.memberId);
  }

  close(): void {
    this.#client.close();
  }

  #call(path: string, request: Buffer): Promise<Buffer> {
    return new Promise((resolve, reject) => {
      this.#client.makeUnaryRequest(
        path,
        (bytes: Buffer) => bytes,
        (bytes: Buffer) => bytes,
        request,
        // A member that has just been started may not listen yet.
        new Metadata({ waitForReady: true }),
        { deadline: Date.now() + ANSWER_WITHIN_MS },
        (error, bytes) => (bytes === undefined ? reject(error) : resolve(bytes)),
      );
    });
  }
}
