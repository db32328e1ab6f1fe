/**
 * The agent's admin service. Its gRPC server requires mutual TLS 1.3, and accepts only this host's
 * certificate and those of configured operators. The local socket leads to the same handlers.
 */

import { X509Certificate } from 'node:crypto';
import { Server, type ServerUnaryCall, type UntypedServiceImplementation } from '@grpc/grpc-js';
import type { Credentials } from '../../identity/credentials.ts';
import { nodeIdOf } from '../../identity/node-id.ts';
import type { HostPort } from '../../ports/transport.ts';
import { assert } from '../../util/assert.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatAddress } from '../../util/input/address.ts';
import { shell } from '../../util/shell.ts';
import { requestLog } from '../log/requests.ts';
import { toGrpcFailure } from './error.ts';
import { attributeRequest } from './events.ts';
import { adminHandlers, type Handler, type HandlerOptions, VM_ACTIONS } from './handlers.ts';
import { type CallAnswerer, startLocalServer } from './local-server.ts';
import { adminMethods, type MethodName, REQUEST_BYTES_MAX } from './methods.ts';
import { AdminServerCredentials } from './tls.ts';

export interface AdminServiceOptions extends HandlerOptions {
  readonly listen: HostPort;
  readonly operators: readonly string[];
  readonly localSocket?: string | null | undefined;
}

export interface AdminService {
  readonly port: number;
  close(): void;
}

export async function startAdminService(options: AdminServiceOptions): Promise<AdminService> {
  const server = new Server({ 'grpc.max_receive_message_length': REQUEST_BYTES_MAX });
  const handlers = adminHandlers(options);
  const answerAs = (identify: CallerIdentifier): CallAnswerer =>
    authorizingAnswerer(handlers, options, identify);
  server.addService(adminMethods, grpcHandlers(answerAs(peerCertificate)));
  const { listen } = options;
  const credentials = new AdminServerCredentials(options.credentials);
  const port = await new Promise<number>((resolve, reject) => {
    server.bindAsync(formatAddress(listen), credentials, (error, boundPort) => {
      if (error === null) return resolve(boundPort);
      server.forceShutdown();
      reject(listenError(listen, error));
    });
  });
  // Only now, because the port keeps a second agent from taking the socket of the first.
  const closeLocalServer = await serveLocally(options, answerAs);
  const close = (): void => {
    server.forceShutdown();
    closeLocalServer();
  };
  return { port, close };
}

function listenError(listen: HostPort, cause: Error): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LISTEN',
    `cannot listen on ${formatAddress(listen)} for admin connections from the dwcp command: ${cause.message}`,
    { hint: 'Free the port, or choose another with admin.listen.', cause },
  );
}

/** Without the socket, commands take the admin port and only start more slowly. */
async function serveLocally(
  { localSocket, credentials, logger }: AdminServiceOptions,
  answerAs: (identify: CallerIdentifier) => CallAnswerer,
): Promise<() => void> {
  try {
    if (localSocket)
      return await startLocalServer(
        localSocket,
        answerAs(() => ownCertificate(credentials)),
      );
  } catch (error) {
    logger?.info({ err: error }, `cannot listen on ${localSocket}; commands use the admin port`);
  }
  return () => {};
}

type UnaryCall = ServerUnaryCall<object, object>;
/** Returns the certificate of whoever made the call. */
type CallerIdentifier = (call: UnaryCall) => X509Certificate;

/** Every call is authorized here, so no handler can forget it. */
function authorizingAnswerer(
  handlers: ReturnType<typeof adminHandlers>,
  options: AdminServiceOptions,
  identify: CallerIdentifier,
): CallAnswerer {
  return async (name, anyCall, reply) => {
    const call = anyCall as UnaryCall;
    const { requestStream, responseStream } = adminMethods[name];
    const handle = handlers[name] as Handler<object, unknown>;
    const log = requestLog(options.logger, VM_ACTIONS[name], requestStream ? {} : call.request);
    let endAttribution = (): void => {};
    try {
      const certificate = identify(call);
      const operator = authorize(certificate, options);
      const input = requestStream || responseStream ? call : call.request;
      endAttribution = attributeRequest(options.node, name, input, operator);
      const value = await handle(input, operator, certificate);
      // The handler ends its own stream.
      if (responseStream) return;
      log?.succeeded(operator);
      reply(null, value ?? {});
    } catch (error) {
      log?.failed(error);
      if (responseStream) call.emit('error', toGrpcFailure(error));
      else reply(toGrpcFailure(error));
    } finally {
      endAttribution();
    }
  };
}

function grpcHandlers(answer: CallAnswerer): UntypedServiceImplementation {
  const names = Object.keys(adminMethods) as MethodName[];
  return Object.fromEntries(names.map((name) => [name, answer.bind(null, name)]));
}

/** Refuses an expired one, as TLS does on the admin port. */
function ownCertificate({ identity }: Credentials): X509Certificate {
  const certificate = new X509Certificate(identity.certificatePem);
  if (Date.parse(certificate.validTo) >= Date.now()) return certificate;
  const what = `the certificate of "${identity.nodeId}" expired on ${certificate.validTo}`;
  throw new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: 'Replace it as docs/how-to/certificates.md describes.',
  });
}

function peerCertificate(call: UnaryCall): X509Certificate {
  const certificate = call.getAuthContext().sslPeerCertificate;
  assert(certificate?.raw !== undefined, 'the TLS layer demanded a client certificate');
  return new X509Certificate(certificate.raw);
}

function authorize(certificate: X509Certificate, options: AdminServiceOptions): string {
  const name = nodeIdOf(certificate);
  // Revocation is checked on every call, because the connection may predate the revocation.
  if (options.credentials.isRevoked(certificate)) {
    throw new DwcpError('ERR_DWCP_IDENTITY', `the certificate of "${name}" was revoked`, {
      hint: `Issue another: ${shell`dwcp keys issue ${name}`}`,
    });
  }
  const { revocationList, enforcesCrlExpiry } = options.credentials;
  // The host's own certificate still works, so that "dwcp status" there can explain the problem.
  if (
    name !== options.node.id &&
    enforcesCrlExpiry &&
    (revocationList?.nextUpdateMs ?? Infinity) < Date.now()
  ) {
    throw new DwcpError('ERR_DWCP_IDENTITY', `the CRL of ${options.node.id} has expired`, {
      hint: 'Sign a new one with "dwcp keys crl", and copy crl.pem to every host.',
    });
  }
  if (name === options.node.id || options.operators.includes(name)) return name;
  throw new DwcpError('ERR_DWCP_IDENTITY', `"${name}" may not administer ${options.node.id}`, {
    hint: `Add it to admin.operators in the configuration of ${options.node.id}.`,
  });
}
