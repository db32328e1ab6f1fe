/**
 * The agent's gRPC admin server. It requires mutual TLS 1.3, and accepts only this host's
 * certificate and those of configured operators.
 */

import { X509Certificate } from 'node:crypto';
import {
  Server,
  type ServerUnaryCall,
  type sendUnaryData,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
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
import { adminMethods, type MethodName } from './methods.ts';
import { AdminServerCredentials } from './tls.ts';

/**
 * `OrderRecovery` takes a whole backup in one request. And an oversized VM definition so
 * reaches the validation that reports its real limit.
 */
const REQUEST_BYTES_MAX = 128 * 2 ** 20;

export interface AdminServiceOptions extends HandlerOptions {
  readonly listen: HostPort;
  readonly operators: readonly string[];
}

export interface AdminService {
  readonly port: number;
  close(): void;
}

export async function startAdminService(options: AdminServiceOptions): Promise<AdminService> {
  const server = new Server({ 'grpc.max_receive_message_length': REQUEST_BYTES_MAX });
  addHandlers(server, options);
  const { listen } = options;
  const credentials = new AdminServerCredentials(options.credentials);
  const port = await new Promise<number>((resolve, reject) => {
    server.bindAsync(formatAddress(listen), credentials, (error, boundPort) => {
      if (error === null) return resolve(boundPort);
      server.forceShutdown();
      reject(listenError(listen, error));
    });
  });
  return { port, close: () => server.forceShutdown() };
}

function listenError(listen: HostPort, cause: Error): DwcpError {
  return new DwcpError(
    'ERR_DWCP_LISTEN',
    `cannot listen on ${formatAddress(listen)} for admin connections from the dwcp command: ${cause.message}`,
    { hint: 'Free the port, or choose another with admin.listen.', cause },
  );
}

type UnaryCall = ServerUnaryCall<object, object>;

/** Every call is authorized here, so no handler can forget it. */
function addHandlers(server: Server, options: AdminServiceOptions): void {
  const handlers = adminHandlers(options);
  const authorizedHandlers: UntypedServiceImplementation = {};
  for (const [name, { requestStream, responseStream }] of Object.entries(adminMethods)) {
    const handle = handlers[name as MethodName] as Handler<object, unknown>;
    authorizedHandlers[name] = async (call: UnaryCall, reply: sendUnaryData<unknown>) => {
      const log = requestLog(
        options.logger,
        VM_ACTIONS[name as MethodName],
        requestStream ? {} : call.request,
      );
      let endAttribution = (): void => {};
      try {
        const certificate = certificateOf(call);
        const operator = authorize(certificate, options);
        const input = requestStream || responseStream ? call : call.request;
        endAttribution = attributeRequest(options.node, name as MethodName, input, operator);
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
  server.addService(adminMethods, authorizedHandlers);
}

function certificateOf(call: UnaryCall): X509Certificate {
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
