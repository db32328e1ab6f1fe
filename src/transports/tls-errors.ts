/** Turns TLS and socket failures into `DwcpError`s that an operator can understand. */
import type { HostPort } from '../ports/transport.ts';
import { DwcpError, type ErrorCode } from '../util/errors.ts';
import { formatAddress } from '../util/input/address.ts';
import { shell } from '../util/shell.ts';
import { listenHint, unreachableError } from './socket-errors.ts';

/** Plain messages for OpenSSL's verification codes. */
export const VERIFY_ERROR_MESSAGES: Readonly<Record<string, string>> = {
  CERT_HAS_EXPIRED: 'its certificate has expired',
  CRL_HAS_EXPIRED: 'the local CRL (identity.crlFile) has expired',
  SELF_SIGNED_CERT_IN_CHAIN: 'its certificate is from another CA',
  UNABLE_TO_GET_ISSUER_CERT: 'its certificate is from another CA',
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: 'its certificate is from another CA',
};

export function revokedError(peer: string): DwcpError {
  return new DwcpError('ERR_DWCP_IDENTITY', `the certificate of ${peer} was revoked`, {
    hint: "This host's identity.crlFile or identity.revokedFile lists it. To readmit that host, issue it a new certificate and remove its name from identity.revokedFile.",
  });
}

export function dialError(
  address: HostPort,
  peer: string | null,
  cause: NodeJS.ErrnoException,
): DwcpError {
  if (cause instanceof DwcpError) return cause;
  // A name with several addresses fails once for each.
  if (cause instanceof AggregateError) return dialError(address, peer, cause.errors[0]);
  // A failed system call or a reset means that the peer is unreachable. Any other failure comes
  // from TLS, and is reported as a problem with the peer's identity.
  if (cause.syscall !== undefined || cause.code === 'ECONNRESET')
    return unreachableError(address, cause.code ?? cause.message, cause);
  if (cause.code === 'CERT_REVOKED') return revokedError(peer ?? `${address.host}:${address.port}`);
  return new DwcpError(
    'ERR_DWCP_IDENTITY',
    `the TLS handshake failed, so the peer at ${formatAddress(address)} was refused: ${VERIFY_ERROR_MESSAGES[cause.code ?? ''] ?? cause.message}`,
    { hint: 'Both hosts need certificates from the same CA; see "dwcp keys issue".', cause },
  );
}

export function dialTimeoutError(address: HostPort, isTcpConnected: boolean): DwcpError {
  if (!isTcpConnected) return unreachableError(address, 'ETIMEDOUT');
  // The certificates are the first packets of full size.
  const what = `${formatAddress(address)} accepts the connection, but the TLS handshake timed out: its agent hangs, or the network drops large packets`;
  return new DwcpError('ERR_DWCP_TIMEOUT', what, {
    hint: 'Check that agent, and that both hosts and every switch between them have the same MTU.',
  });
}

export function handshakeError(from: string, cause: NodeJS.ErrnoException): DwcpError {
  if (cause.code === 'ERR_TLS_HANDSHAKE_TIMEOUT') {
    return connectionRejectedError('ERR_DWCP_TIMEOUT', from, 'the TLS handshake timed out');
  }
  const isCertificateError = /CERT|ISSUER|SIGN/i.test(`${cause.code} ${cause.message}`);
  const code = isCertificateError ? 'ERR_DWCP_IDENTITY' : 'ERR_DWCP_PROTOCOL';
  return connectionRejectedError(code, from, cause.message);
}

export function connectionRejectedError(code: ErrorCode, from: string, why: string): DwcpError {
  return new DwcpError(code, `rejected a control connection from ${from}: ${why}`, {
    hint: "If that address is a host of this cluster, check its certificate and its agent's log.",
  });
}

export function wrongHostError(address: HostPort, expected: string, found: string): DwcpError {
  const what = `another host answers at ${formatAddress(address)}: expected node ${expected}, found ${found}`;
  return new DwcpError('ERR_DWCP_IDENTITY', what, {
    hint: `If ${expected} has a new address, run: ${shell`dwcp host set-address ${expected}=ADDRESS`}. Otherwise check for a duplicate IP address, or a wrong port forwarding.`,
  });
}

export function listenError(address: HostPort, cause: NodeJS.ErrnoException): DwcpError {
  const where = `${formatAddress(address)}`;
  return new DwcpError('ERR_DWCP_LISTEN', `cannot listen on ${where}: ${cause.message}`, {
    hint: listenHint(cause.code),
    cause,
    ...(cause.code === undefined ? {} : { errno: cause.code }),
  });
}
