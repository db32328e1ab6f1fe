/** Says what a failure to connect or to listen means, and what to do about it. */
import type { HostPort } from '../ports/transport.ts';
import { DwcpError } from '../util/errors.ts';
import { formatAddress } from '../util/input/address.ts';

const IF_MOVED = 'If the peer has a new address, run: dwcp host set-address HOST=ADDRESS';

/** `errno` is the kernel's or the resolver's. */
export function unreachableError(address: HostPort, errno: string, cause?: Error): DwcpError {
  const [why, hint] = explainConnectFailure(address, errno);
  const what = `cannot reach ${formatAddress(address)}: ${why}`;
  return new DwcpError('ERR_DWCP_PEER_UNREACHABLE', what, { hint, errno, ...(cause && { cause }) });
}

function explainConnectFailure({ port }: HostPort, errno: string): [why: string, hint: string] {
  switch (errno) {
    case 'ECONNREFUSED':
      return [
        'the connection was refused (ECONNREFUSED)',
        `Start the agent on that host. If it runs, check its listen address, and that no firewall rejects TCP port ${port}.`,
      ];
    case 'ETIMEDOUT':
      return [
        'the connection timed out',
        `Check that the host is on, and that no firewall drops TCP port ${port}. ${IF_MOVED}`,
      ];
    case 'EHOSTUNREACH':
      return [
        'no route to the host (EHOSTUNREACH)',
        `Check that the host is on, and that no firewall rejects TCP port ${port}. ${IF_MOVED}`,
      ];
    case 'ENETUNREACH':
      return [
        'this host has no route to that network (ENETUNREACH)',
        `Check the interfaces and routes of this host. ${IF_MOVED}`,
      ];
    case 'EACCES':
    case 'EPERM':
      return [
        `a firewall or a route forbids the connection (${errno})`,
        `Allow connections from this host to TCP port ${port}.`,
      ];
    case 'ENOTFOUND':
    case 'EAI_AGAIN':
      return [
        `the name does not resolve (${errno})`,
        'Check its spelling, /etc/hosts and DNS on this host.',
      ];
    case 'ECONNRESET':
      return [
        'the connection was closed before the TLS handshake ended',
        "Check that agent's log, and that this port leads to it.",
      ];
    default:
      return [errno, "Check that the peer's agent is running and that its port is open."];
  }
}

export function listenHint(errno: string | undefined): string {
  return errno === 'EADDRNOTAVAIL'
    ? 'This host does not have that address. Set listen to one that it has; the other hosts follow by themselves. A forwarded address belongs in advertise.'
    : 'Choose a free port and an address of this host.';
}
