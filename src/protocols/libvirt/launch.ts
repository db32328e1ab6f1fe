/** What the two hosts of a domain's migration tell each other. All of it is a peer's until checked. */

import type { GuestDescription, IncomingEndpoint } from '../../ports/hypervisor.ts';
import type { SwitchPortData } from '../../ports/libvirt/host.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import { protocolViolation } from '../migration/errors.ts';
import { fieldsOf } from '../vmm/answers.ts';
import { findAll, formatXml, parseXml } from './xml.ts';

export interface DomainLaunch {
  readonly uuid: string;
  /** The running domain, from Begin. */
  readonly xml: string;
  /** The domain as at its next start. */
  readonly definition: string;
  readonly cookie: string;
  readonly declaredShared: readonly string[];
}

const UUID_PATTERN = /^[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}$/;
/** A cookie can also carry a whole domain, and addresses to which libvirtd would connect. */
const ALLOWED_COOKIE_ELEMENTS: ReadonlySet<string> = new Set([
  ...['name', 'uuid', 'hostname', 'hostuuid', 'feature'],
  ...['capabilities', 'cpu', 'allowReboot', 'lockstate'],
]);

export function readDomainLaunch(launch: GuestDescription['launch'] = {}): DomainLaunch {
  const { uuid, xml, definition, cookie, declaredShared } = launch;
  const isValid =
    typeof uuid === 'string' &&
    UUID_PATTERN.test(uuid) &&
    typeof xml === 'string' &&
    typeof definition === 'string' &&
    typeof cookie === 'string' &&
    Array.isArray(declaredShared) &&
    declaredShared.every((path) => typeof path === 'string');
  if (isValid) return { uuid, xml, definition, cookie, declaredShared };
  throw protocolViolation('the source sent an invalid description of the libvirt domain');
}

export function readPortData({ portData }: GuestDescription['launch']): SwitchPortData | null {
  if (portData === undefined) return null;
  const ports = fieldsOf(portData);
  if (Object.values(ports).every((data) => typeof data === 'string'))
    return ports as SwitchPortData;
  throw protocolViolation('the source sent invalid Open vSwitch port data');
}

export function filteredCookieOf(endpoint: IncomingEndpoint): Uint8Array {
  const { cookie } = endpoint;
  if (typeof cookie === 'string') return filterCookie(cookie);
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
