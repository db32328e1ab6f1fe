/** Errors for a link that is down or has no bulk streams, each with its remedy. */
import { DwcpError } from '../../util/errors.ts';

/** The error for when this host dials the peer's bulk data port and no connection succeeds. */
export function bulkPortUnreachableError(
  peer: string,
  port: number,
  why: DwcpError | null,
): DwcpError {
  const reason = why === null ? 'no answer' : `${why.message}${why.errno ? ` (${why.errno})` : ''}`;
  const what = `no data connection for migrations: ${peer} is connected, but its migration data port ${port} could not be reached: ${reason}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `Allow connections from this host to TCP port ${port} of ${peer} in the firewall. Set bulkPort on ${peer} to use a fixed port.`,
  });
}

/** The error for when the peer should dial this host's bulk data port and nothing arrives. */
export function noInboundBulkError(peer: string, port: number): DwcpError {
  const what = `no data connection for migrations: ${peer} is connected, but none of its data connections reached port ${port} of this host`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `Allow connections from ${peer} to TCP port ${port} of this host in the firewall. Set bulkPort on this host to use a fixed port.`,
  });
}

export function peerNotReadingError(peer: string): DwcpError {
  return linkLostError(peer, 'it is not reading from the control connection');
}

export function linkLostError(peer: string, why: string): DwcpError {
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', `lost the link to ${peer}: ${why}`, {
    hint: 'The link reconnects automatically. If it stays down, check the network and the agent on that host.',
  });
}

export function protocolViolationError(what: string): DwcpError {
  return new DwcpError('ERR_DWCP_PROTOCOL', what, {
    hint: 'Check that both hosts run a compatible release of dwcp.',
  });
}

export function codecChangeRefusedError(why: string): DwcpError {
  return new DwcpError('ERR_DWCP_UNSUPPORTED', why);
}

export function linkDownError(to: string): DwcpError {
  return new DwcpError('ERR_DWCP_CLOSED', `the link to ${to} is down`, {
    hint: 'The link reconnects automatically. If it stays down, check the network and the agent on that host.',
  });
}
