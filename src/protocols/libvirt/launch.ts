/** Reads the cookies and the XML that the two hosts of a domain's migration exchange. */

import type { IncomingEndpoint } from '../../ports/hypervisor.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { protocolViolation } from '../migration/errors.ts';
import { findAll, formatXml, parseXml } from './xml.ts';

/** A cookie can also carry a whole domain, and addresses to which libvirtd would connect. */
const ALLOWED_COOKIE_ELEMENTS: ReadonlySet<string> = new Set([
  ...['name', 'uuid', 'hostname', 'hostuuid', 'feature'],
  ...['capabilities', 'cpu', 'allowReboot', 'lockstate'],
]);

export function filteredCookieOf({ cookie }: IncomingEndpoint): Uint8Array {
  if (cookie !== undefined) return filterCookie(cookie);
  throw protocolViolation("the destination's answer lacks libvirt's migration cookie");
}

/** libvirt's cookie is XML that ends in a zero byte. */
export function cookieText(cookie: Uint8Array): string {
  return new TextDecoder().decode(cookie).replace(/\0$/, '');
}

export function filterCookie(text: string): Uint8Array {
  if (text === '') return new Uint8Array(0);
  const root = parseXml(text, "the peer's migration cookie");
  const children = root.children.filter(
    (part) => ALLOWED_COOKIE_ELEMENTS.has(part.name) || isSpiceAddress(part),
  );
  return new TextEncoder().encode(`${formatXml({ ...root, children })}\0`);
}

/** Whether libvirt will send SPICE viewers on to the destination. Takes an allowed cookie. */
export function redirectsSpiceViewers(cookie: Uint8Array): boolean {
  return cookieText(cookie).includes('<graphics ');
}

/** Only viewers connect to it, and the host that names it is about to serve their console anyway. */
function isSpiceAddress({ name, attributes }: XmlElement): boolean {
  const { type, listen = '', port = '', tlsPort = '' } = attributes;
  const isAddress =
    /^[\w.:%-]{1,255}$/.test(listen) && [port, tlsPort].every((each) => /^-?\d{1,5}$/.test(each));
  return name === 'graphics' && type === 'spice' && isAddress && Math.max(+port, +tlsPort) > 0;
}

/** The RAM without memory modules. libvirtd prints every size in KiB. */
export function baseMemoryBytes(domain: XmlElement): number {
  const memoryBytesAtPath = (path: string): number =>
    findAll(domain, path).reduce((sum, { text }) => sum + Number(text) * 1024, 0);
  return memoryBytesAtPath('memory') - memoryBytesAtPath('devices/memory/target/size');
}
