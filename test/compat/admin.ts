/**
 * A gRPC client built only from the old release's `admin.proto`, like a third-party client. It uses
 * no dwcp code.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Client, credentials, type ServiceError } from '@grpc/grpc-js';
import protobuf from 'protobufjs';

export interface AdminFiles {
  /** The directory with the client certificate, its key and the CA certificate. */
  readonly directory: string;
  readonly agent: string;
  readonly port: number;
}

type Message = Readonly<Record<string, unknown>>;

export class SavedAdmin {
  readonly #client: Client;
  readonly #service: protobuf.Service;

  constructor({ directory, agent, port }: AdminFiles) {
    const proto = new URL('../../../test/compat/saved/admin.proto', import.meta.url);
    const { root } = protobuf.parse(readFileSync(proto, 'utf8'), { keepCase: true });
    this.#service = root.resolveAll().lookupService('dwcp.Admin');
    const file = (name: string): Buffer => readFileSync(join(directory, name));
    const mine = credentials.createSsl(
      file('ca.pem'),
      file('operator.key.pem'),
      file('operator.pem'),
    );
    this.#client = new Client(`127.0.0.1:${port}`, mine, {
      'grpc.ssl_target_name_override': agent,
      'grpc.default_authority': agent,
    });
  }

  /** Rejects with the raw gRPC error: a status, with dwcp's error in the metadata. */
  ask(name: string, request: Message = {}): Promise<Message> {
    const { path, encode, decode } = this.#method(name);
    return new Promise((resolve, reject) => {
      this.#client.makeUnaryRequest(path, encode, decode, request, (error, answer) => {
        if (error === null && answer !== undefined) resolve(answer);
        else reject(error);
      });
    });
  }

  /** Calls a streaming method and collects all its messages. */
  async all(name: string, request: Message): Promise<readonly Message[]> {
    const { path, encode, decode } = this.#method(name);
    const messages: Message[] = [];
    for await (const message of this.#client.makeServerStreamRequest(path, encode, decode, request))
      messages.push(message as Message);
    return messages;
  }

  close(): void {
    this.#client.close();
  }

  #method(name: string) {
    const { requestType, responseType } = this.#service.methods[name] ?? {};
    const request = this.#service.root.lookupType(`dwcp.${requestType}`);
    const response = this.#service.root.lookupType(`dwcp.${responseType}`);
    return {
      path: `/dwcp.Admin/${name}`,
      encode: (message: Message) =>
        Buffer.from(request.encode(request.fromObject(message)).finish()),
      decode: (bytes: Buffer): Message =>
        response.toObject(response.decode(bytes), { longs: Number, defaults: true, oneofs: true }),
    };
  }
}

/** Extracts dwcp's error code from the gRPC metadata, as a client in another language would. */
export function codeOf(error: unknown): string {
  const [bytes] = (error as ServiceError).metadata.get('dwcp-error-bin');
  return (JSON.parse(String(bytes)) as { readonly code: string }).code;
}
