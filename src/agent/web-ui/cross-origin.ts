/**
 * True if a browser sent the request on behalf of another site. Non-browser clients send neither
 * header, and are allowed.
 */
import type { IncomingHttpHeaders } from 'node:http';

export function isCrossOrigin(headers: IncomingHttpHeaders): boolean {
  const site = headers['sec-fetch-site'];
  if (site !== undefined) return site !== 'same-origin' && site !== 'none';
  const { origin, host } = headers;
  if (origin === undefined) return false;
  return !URL.canParse(origin) || new URL(origin).host !== host?.toLowerCase();
}
