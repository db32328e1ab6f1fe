/**
 * Control channels over mutual TLS 1.3. Both sides trust only the cluster's CA, and take the peer's
 * node id from its certificate, never from its address.
 */
import { X509Certificate } from 'node:crypto';
import type { Socket } from 'node:net';
import {
  connect,
  createSecureContext,
  createServer,
  type SecureContext,
  type TLSSocket,
} from 'node:tls';
import type { NodeIdentity } from '../identity/authority.ts';
import { Credentials } from '../identity/credentials.ts';
import { nodeIdOf } from '../identity/node-id.ts';
import type {
  ControlChannel,
  ControlListener,
  ControlTransport,
  HostPort,
  RefusedConnections,
} from '../ports/transport.ts';
import { assert } from '../util/assert.ts';
import { type Completion, type DwcpError, failed, succeeded } from '../util/errors.ts';
import { lookupWithLastAnswer } from './host-names.ts';
import { RefusalReporter } from './refusals.ts';
import { unreachableError } from './socket-errors.ts';
import { type ControlChannelLimits, TlsChannel } from './tls-channel.ts';
import {
  connectionRejectedError,
  dialError,
  dialTimeoutError,
  handshakeError,
  listenError,
  revokedError,
  VERIFY_ERROR_MESSAGES,
  wrongHostError,
} from './tls-errors.ts';

/** Takes the connections that ask for another ALPN protocol, and authenticates them itself. */
export interface SharedPortAlpnService {
  readonly protocol: string;
  readonly serve: (socket: TLSSocket) => void;
}

export interface TlsControlOptions {
  /** This node's certificate and key. Given `Credentials`, the transport picks up each reload. */
  readonly identity: NodeIdentity | Credentials;
  /** A longer frame closes the channel. */
  readonly maxFrameBytes?: number;
  /** The bytes that may queue in one socket before `send` answers `full`. */
  readonly maxBufferedBytes?: number;
  /** The time allowed from connecting until the certificate is verified. */
  readonly handshakeTimeoutMs?: number;
  /** The limit on concurrent handshakes of connections that are not authenticated yet. */
  readonly maxPendingHandshakes?: number;
  readonly service?: SharedPortAlpnService | undefined;
}

export function createTlsControlTransport(options: TlsControlOptions): ControlTransport {
  const limits = {
    maxFrameBytes: options.maxFrameBytes ?? 2 ** 20,
    maxBufferedBytes: options.maxBufferedBytes ?? 4 * 2 ** 20,
    handshakeTimeoutMs: options.handshakeTimeoutMs ?? 5000,
    maxPendingHandshakes: options.maxPendingHandshakes ?? 64,
  };
  const { identity, service } = options;
  const credentials = identity instanceof Credentials ? identity : Credentials.of(identity);
  const channels = new OpenChannelTracker(credentials);
  // The TLS context for dialling is cached, because creating one costs more than a handshake, and a
  // dead peer is redialled repeatedly.
  let secureContext: SecureContext | null = null;
  credentials.onChange(() => {
    secureContext = null;
  });
  return {
    listen: (address, onChannel, done, onRefused = () => {}) =>
      listen({ credentials, channels, limits, address, onChannel, onRefused, done, service }),
    dial: (address, expectedPeer, done) => {
      secureContext ??= createSecureContext(tlsOptions(credentials));
      dial({ credentials, secureContext, channels, limits, address, expectedPeer, done });
    },
  };
}

/** Tracks the open channels, in order to close any whose peer's certificate is later revoked. */
class OpenChannelTracker {
  readonly #certificateByChannel = new Map<TlsChannel, X509Certificate>();

  constructor(credentials: Credentials) {
    credentials.onChange(() => {
      for (const [channel, certificate] of this.#certificateByChannel) {
        if (credentials.isRevoked(certificate)) channel.fail(revokedError(channel.peer));
      }
    });
  }

  add(channel: TlsChannel, socket: TLSSocket): void {
    const certificate = socket.getPeerX509Certificate();
    assert(certificate !== undefined, 'an authenticated peer has a certificate');
    this.#certificateByChannel.set(channel, certificate);
    socket.once('close', () => this.#certificateByChannel.delete(channel));
  }
}

/** The TLS options for the current credentials. Call it again after they change. */
function tlsOptions({ identity, revocationList, enforcesCrlExpiry }: Credentials): TlsOptions {
  return {
    // OpenSSL would enforce the CRL's expiry. Revocations are checked with `isRevoked` in any case.
    ...(revocationList !== null && enforcesCrlExpiry ? { crl: revocationList.pem } : {}),
    cert: identity.certificatePem,
    key: identity.privateKeyPem,
    ca: identity.authorityPem,
    minVersion: 'TLSv1.3',
    maxVersion: 'TLSv1.3',
    rejectUnauthorized: true,
  };
}

interface TlsOptions {
  readonly crl?: string;
  readonly cert: string;
  readonly key: string;
  readonly ca: string;
  readonly minVersion: 'TLSv1.3';
  readonly maxVersion: 'TLSv1.3';
  readonly rejectUnauthorized: true;
}

interface ListenOptions extends Pick<TlsControlOptions, 'service'> {
  readonly credentials: Credentials;
  readonly channels: OpenChannelTracker;
  readonly limits: ControlChannelLimits;
  readonly address: HostPort;
  readonly onChannel: (channel: ControlChannel) => void;
  readonly onRefused: (refused: RefusedConnections) => void;
  readonly done: Completion<ControlListener>;
}

function listen(options: ListenOptions): void {
  const { credentials, channels, limits, address, onChannel, done, service } = options;
  const { handshakeTimeoutMs: handshakeTimeout } = limits;
  const refusals = new RefusalReporter(options.onRefused);
  const server = createServer({
    ...tlsOptions(credentials),
    // Unauthorized peers are refused in `secureConnection`, where the reason can be reported.
    requestCert: true,
    rejectUnauthorized: false,
    handshakeTimeout,
    ...(service && { ALPNProtocols: [service.protocol] }),
  });
  credentials.onChange(() => server.setSecureContext(tlsOptions(credentials)));
  const pendingHandshakes = new Map<string, Socket>();
  server.on('connection', (socket: Socket) => {
    const name = remoteAddressOf(socket);
    const [oldest] = pendingHandshakes.size < limits.maxPendingHandshakes ? [] : pendingHandshakes;
    if (oldest !== undefined) {
      // Too many handshakes are pending, so drop the oldest. Refusing the new connection instead
      // would let an attacker lock peers out with idle sockets.
      pendingHandshakes.delete(oldest[0]);
      oldest[1].destroy();
      refusals.add(
        connectionRejectedError('ERR_DWCP_LIMIT', oldest[0], 'too many concurrent handshakes'),
      );
    }
    pendingHandshakes.set(name, socket);
    socket.once('close', () => {
      if (pendingHandshakes.get(name) !== socket) return;
      pendingHandshakes.delete(name);
      refusals.add(
        connectionRejectedError(
          'ERR_DWCP_PEER_UNREACHABLE',
          name,
          'it closed the connection during the TLS handshake',
        ),
      );
    });
  });
  server.on('tlsClientError', (cause: NodeJS.ErrnoException, socket) => {
    const name = remoteAddressOf(socket);
    // Report each failure once: a socket dropped as the oldest pending handshake is already
    // reported, and a connection reset is reported by the `close` handler.
    const shouldReport = cause.code !== 'ECONNRESET' && pendingHandshakes.delete(name);
    if (shouldReport) refusals.add(handshakeError(name, cause));
    socket.destroy();
  });
  server.on('secureConnection', (socket) => {
    const name = remoteAddressOf(socket);
    pendingHandshakes.delete(name);
    if (service?.protocol === socket.alpnProtocol) return service.serve(socket);
    const found = identifyPeer(socket, credentials);
    if (found.peer === null) {
      socket.destroy();
      refusals.add(connectionRejectedError('ERR_DWCP_IDENTITY', name, found.problem));
    } else {
      const channel = new TlsChannel(socket, found.peer, limits);
      channels.add(channel, socket);
      onChannel(channel);
    }
  });
  const onError = (cause: NodeJS.ErrnoException): void => {
    done(failed(listenError(address, cause)));
  };
  server.once('error', onError);
  server.listen(address.port, address.host, () => {
    server.off('error', onError);
    // Later accept errors, such as EMFILE, are ignored: the connection stays in the kernel's queue
    // and is retried.
    server.on('error', () => {});
    const bound = server.address();
    assert(bound !== null && typeof bound === 'object', 'a bound server has a port');
    done(
      succeeded({
        port: bound.port,
        close: () => {
          server.close();
          for (const socket of pendingHandshakes.values()) socket.destroy();
          pendingHandshakes.clear();
        },
      }),
    );
  });
}

interface DialOptions {
  readonly secureContext: SecureContext;
  readonly credentials: Credentials;
  readonly channels: OpenChannelTracker;
  readonly limits: ControlChannelLimits;
  readonly address: HostPort;
  readonly expectedPeer: string | null;
  readonly done: Completion<ControlChannel>;
}

function dial(options: DialOptions): void {
  const { channels, limits, address, expectedPeer, done } = options;
  const socket = connect({
    secureContext: options.secureContext,
    rejectUnauthorized: true,
    host: address.host,
    port: address.port,
    lookup: lookupWithLastAnswer,
    checkServerIdentity: (_host, { raw }) => checkPeerCertificate(raw, options),
  });
  const finish = (error: DwcpError | null): void => {
    clearTimeout(timer);
    socket.removeAllListeners('error').removeAllListeners('close');
    if (error === null) {
      const peer = expectedPeer ?? nodeIdOf(new X509Certificate(socket.getPeerCertificate().raw));
      const channel = new TlsChannel(socket, peer, limits);
      channels.add(channel, socket);
      done(succeeded(channel));
    } else {
      socket.on('error', () => {});
      socket.destroy();
      done(failed(error));
    }
  };
  const timer = setTimeout(
    () => finish(dialTimeoutError(address, !socket.connecting)),
    limits.handshakeTimeoutMs,
  );
  socket.once('secureConnect', () => finish(null));
  const beganMs = performance.now();
  socket.once('error', (error: NodeJS.ErrnoException) => {
    // The peer has the same time limit, and may be the first to give up.
    const isLate = performance.now() - beganMs > limits.handshakeTimeoutMs / 2;
    const didPeerGiveUp = isLate && error.code === 'ECONNRESET';
    finish(
      didPeerGiveUp ? dialTimeoutError(address, true) : dialError(address, expectedPeer, error),
    );
  });
  socket.once('close', () => finish(unreachableError(address, 'ECONNRESET')));
}

type PeerIdentification =
  | { readonly peer: string }
  | { readonly peer: null; readonly problem: string };

function identifyPeer(socket: TLSSocket, ownCredentials: Credentials): PeerIdentification {
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return { peer: null, problem: 'it has no certificate' };
  try {
    const peer = nodeIdOf(certificate);
    const problem = `${socket.authorizationError}`;
    if (ownCredentials.isRevoked(certificate))
      return { peer: null, problem: `the certificate of ${peer} was revoked` };
    if (!socket.authorized)
      return { peer: null, problem: VERIFY_ERROR_MESSAGES[problem] ?? problem };
    return { peer };
  } catch {
    return { peer: null, problem: 'its certificate names no node' };
  }
}

function checkPeerCertificate(
  raw: Buffer,
  { address, expectedPeer, credentials: ownCredentials }: DialOptions,
): Error | undefined {
  try {
    const certificate = new X509Certificate(raw);
    const found = nodeIdOf(certificate);
    if (ownCredentials.isRevoked(certificate)) return revokedError(expectedPeer ?? found);
    if (expectedPeer === null || found === expectedPeer) return undefined;
    return wrongHostError(address, expectedPeer, found);
  } catch (error) {
    return error as Error;
  }
}

function remoteAddressOf(socket: Socket): string {
  return `${socket.remoteAddress}:${socket.remotePort}`;
}
