/** Parses socket addresses: a path or HOST:PORT, optionally prefixed with `unix:` or `tcp:`. */
import type { SocketAddress } from '../../ports/local-sockets.ts';

/** Returns null for an invalid address. An IPv6 address must be in square brackets. */
export function parseEndpoint(text: string): SocketAddress | null {
  const [, scheme = '', rest = ''] = /^(unix:|tcp:)?(.*)$/s.exec(text) ?? [];
  const bare = rest.replace(/^\/\/(?=\/|[^/])/, '');
  if (scheme !== 'tcp:' && bare.startsWith('/')) {
    return bare.length <= PATH_BYTES_MAX && !bare.endsWith('/') ? { path: bare } : null;
  }
  if (scheme === 'unix:') return null;
  const [, host, bracketed, digits] =
    /^(?:([^\s:/[\]]+)|\[([0-9A-Fa-f:.]+)\]):(\d{1,5})$/.exec(bare) ?? [];
  const port = Number(digits);
  const hostName = host ?? bracketed;
  return hostName !== undefined && port >= 1 && port <= 65_535 ? { host: hostName, port } : null;
}

/** Like `parseEndpoint`, but also expands `HOST:FIRST-LAST` to one address per port, up to 256. */
export function parseEndpoints(text: string): readonly SocketAddress[] | null {
  const [, head = '', last] = /^(.*)-(\d{1,5})$/.exec(text) ?? [];
  const first = parseEndpoint(head);
  if (first === null || 'path' in first) {
    const place = parseEndpoint(text);
    return place === null ? null : [place];
  }
  const length = Number(last) - first.port + 1;
  if (length < 1 || length > RANGE_PORTS_MAX || Number(last) > 65_535) return null;
  return Array.from({ length }, (_, index) => ({ host: first.host, port: first.port + index }));
}

/** The canonical text form of an address. */
export function formatEndpoint(place: SocketAddress): string {
  if ('path' in place) return `unix:${place.path}`;
  return `tcp:${place.host.includes(':') ? `[${place.host}]` : place.host}:${place.port}`;
}

/** The kernel's limit for the path of a unix socket. */
const PATH_BYTES_MAX = 107;
const RANGE_PORTS_MAX = 256;
