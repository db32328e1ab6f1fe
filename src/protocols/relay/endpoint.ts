/** Parses socket addresses: a path or HOST:PORT, optionally prefixed with `unix:` or `tcp:`. */
import type { SocketAddress } from '../../ports/local-sockets.ts';

/** Returns null for an invalid address. An IPv6 address must be in square brackets. */
export function parseEndpoint(text: string): SocketAddress | null {
  const [, scheme = '', rest = ''] = /^(unix:|tcp:)?(.*)$/s.exec(text) ?? [];
  const addressText = rest.replace(/^\/\/(?=\/|[^/])/, '');
  if (scheme !== 'tcp:' && addressText.startsWith('/')) {
    return addressText.length <= UNIX_PATH_BYTES_MAX && !addressText.endsWith('/')
      ? { path: addressText }
      : null;
  }
  if (scheme === 'unix:') return null;
  const [, host, ipv6Host, portText] =
    /^(?:([^\s:/[\]]+)|\[([0-9A-Fa-f:.]+)\]):(\d{1,5})$/.exec(addressText) ?? [];
  const port = Number(portText);
  const hostName = host ?? ipv6Host;
  return hostName !== undefined && port >= 1 && port <= 65_535 ? { host: hostName, port } : null;
}

/** Like `parseEndpoint`, but also expands `HOST:FIRST-LAST` to one address per port, up to 256. */
export function parseEndpoints(text: string): readonly SocketAddress[] | null {
  const [, head = '', last] = /^(.*)-(\d{1,5})$/.exec(text) ?? [];
  const first = parseEndpoint(head);
  if (first === null || 'path' in first) {
    const address = parseEndpoint(text);
    return address === null ? null : [address];
  }
  const length = Number(last) - first.port + 1;
  if (length < 1 || length > PORTS_PER_RANGE_MAX || Number(last) > 65_535) return null;
  return Array.from({ length }, (_, index) => ({ host: first.host, port: first.port + index }));
}

/** The canonical text form of an address. */
export function formatEndpoint(address: SocketAddress): string {
  if ('path' in address) return `unix:${address.path}`;
  return `tcp:${address.host.includes(':') ? `[${address.host}]` : address.host}:${address.port}`;
}

/** The kernel's limit for the path of a unix socket. */
const UNIX_PATH_BYTES_MAX = 107;
const PORTS_PER_RANGE_MAX = 256;
