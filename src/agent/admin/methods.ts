/** The gRPC service definition, for the client and the server. It follows `proto/admin.proto`. */
import { type AdminRpcs, adminRpcs } from '#wire';
import { decode, type Encodable, encode } from '../../actors/admin-wire/messages.ts';

/**
 * `OrderRecovery` takes a whole backup in one request. And an oversized VM definition so
 * reaches the validation that reports its real limit.
 */
export const REQUEST_BYTES_MAX: number = 128 * 2 ** 20;

/** A backup travels in parts of about this size, in both directions. */
export const BACKUP_PART_BYTES: number = 256 << 10;

/** The name of an RPC, with a small first letter. */
export type MethodName = keyof AdminRpcs;
export type Request<M extends MethodName> = AdminRpcs[M]['request'];
export type Response<M extends MethodName> = AdminRpcs[M]['response'];
/** What a handler returns: nothing, if the response has no fields. */
export type Reply<M extends MethodName> = keyof Response<M> extends never
  ? Awaited<void>
  : Encodable<Response<M>>;

/** The methods that stream in neither direction. */
export type UnaryMethodName = {
  [M in MethodName]: AdminRpcs[M] extends { requestStream: false; responseStream: false }
    ? M
    : never;
}[MethodName];

export interface AdminMethod<M extends MethodName> {
  readonly path: string;
  readonly requestStream: boolean;
  readonly responseStream: boolean;
  requestSerialize(message: Encodable<Request<M>>): Buffer;
  requestDeserialize(bytes: Buffer): Request<M>;
  responseSerialize(message: Encodable<Response<M>>): Buffer;
  responseDeserialize(bytes: Buffer): Response<M>;
}

type AdminMethods = { readonly [M in MethodName]: AdminMethod<M> };

export const adminMethods: AdminMethods = Object.fromEntries(
  Object.entries(adminRpcs).map(([name, { request, response, ...rpc }]) => [
    name,
    {
      ...rpc,
      requestSerialize: (message: object) => encode(request(), message),
      requestDeserialize: (bytes: Buffer) => decode(request(), bytes),
      responseSerialize: (message: object) => encode(response(), message),
      responseDeserialize: (bytes: Buffer) => decode(response(), bytes),
    },
  ]),
) as unknown as AdminMethods;
