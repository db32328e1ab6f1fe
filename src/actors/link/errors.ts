/** Errors for a link that is down or has no bulk streams, each with its remedy. */
import type { HostPort } from '../../ports/transport.ts';
import { DwcpError } from '../../util/errors.ts';
import { formatAddress } from '../../util/input/address.ts';

/** The error for when this host dials the peer's bulk data port and no connection succeeds. */
export function bulkPortUnreachableError(
  peer: string,
  { host, port }: HostPort,
  network: string | undefined,
  why: DwcpError | null,
): DwcpError {
  const reason = why === null ? 'no answer' : `${why.message}${why.errno ? ` (${why.errno})` : ''}`;
  const what = `no data connection for migrations: ${peer} is connected, but its migration data port ${port} could not be reached at ${describeHost(host, network)}: ${reason}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `Allow connections from this host to TCP port ${port} of ${peer} in the firewall. ${furtherHint(peer, network)}`,
  });
}

/** The error for when the peer should dial this host's bulk data port and nothing arrives. */
export function noInboundBulkError(
  peer: string,
  { host, port }: HostPort,
  network: string | undefined,
): DwcpError {
  const what = `no data connection for migrations: ${peer} is connected, but none of its data connections reached port ${port} of this host at ${describeHost(host, network)}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `Allow connections from ${peer} to TCP port ${port} of this host in the firewall. ${furtherHint('this host', network)}`,
  });
}

export function largePacketsError(peer: string, network?: string): DwcpError {
  const which = network === undefined ? 'network' : `migration network ${network}`;
  const what = `the ${which} carries small packets to ${peer}, but drops large ones`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: 'Check that both hosts and every switch between them have the same MTU in that network.',
  });
}

function describeHost(host: string, network: string | undefined): string {
  return network === undefined ? host : `${host} in the migration network ${network}`;
}

function furtherHint(listener: string, network: string | undefined): string {
  return network === undefined
    ? `Set bulkPort on ${listener} to use a fixed port.`
    : 'Check that the migration network is up. To migrate without it, set migrations.network to off.';
}

/** The error for when the peer takes this host's calls, and still does not dial it. */
export function noCallBackError(peer: string, own: HostPort): DwcpError {
  const what = `${peer} answers, but does not connect back to this host at ${formatAddress(own)}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, {
    hint: `"dwcp status" on ${peer} says why. Open TCP port ${own.port} in this host's firewall. Behind NAT, set advertise in its configuration to the forwarded address, and restart its agent.`,
  });
}

export function peerNotReadingError(peer: string): DwcpError {
  return linkLostError(peer, 'it is not reading from the control connection');
}

export function silenceError(peer: string, seconds: number): DwcpError {
  const { code, message } = linkLostError(peer, `nothing was received for ${seconds} s`);
  return new DwcpError(code, message, {
    hint: 'The link reconnects automatically. Check the network and the agent on that host. If it answers pings, check that both hosts and every switch between them have the same MTU.',
  });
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
