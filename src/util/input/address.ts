/** Network addresses: IPv4, IPv6 and host names. */

export interface Address {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  readonly port: number;
}

const HOST_NAME_PATTERN =
  /^(?=.{1,253}$)[A-Za-z0-9_](?:[A-Za-z0-9_-]*[A-Za-z0-9_])?(?:\.[A-Za-z0-9_-]+)*\.?$/;

export function isHost(text: string): boolean {
  if (text.includes(':')) return isIpv6(text);
  return /^[\d.]+$/.test(text) ? isIpv4(text) : HOST_NAME_PATTERN.test(text);
}

/** Whether the text is an IP address with the length of its prefix, such as 10.1.0.0/24. */
export function isSubnet(text: string): boolean {
  const [, prefix = '', bits] = /^([\da-fA-F.:]+)\/(\d{1,3})$/.exec(text) ?? [];
  if (prefix.includes(':')) return isIpv6(prefix) && Number(bits) <= 128;
  // The kernel's parser refuses a leading zero.
  return isIpv4(prefix) && !/\b0\d/.test(prefix) && Number(bits) <= 32;
}

/** Returns `HOST:PORT`, with brackets around an IPv6 address. */
export function formatAddress({ host: name, port: number }: Address): string {
  return name.includes(':') ? `[${name}]:${number}` : `${name}:${number}`;
}

export function isSameAddress(one: Address, other: Address): boolean {
  return one.host === other.host && one.port === other.port;
}

/** Whether `host` is a wildcard listen address, which peers cannot dial. */
export function isWildcardAddress(host: string): boolean {
  return host === '0.0.0.0' || host === '::' || host === '';
}

/** Checks an address that a peer has stated. */
export function isDiallable({ host, port }: Address): boolean {
  return isHost(host) && !isWildcardAddress(host) && port > 0 && port < 2 ** 16;
}

/**
 * Splits `HOST:PORT`. An IPv6 address needs brackets, or its last group would look like the port.
 */
export function splitHostPort(text: string): object | null {
  const match = /^(\[[^\]]*\]|[^:]*):(\d{1,5})$/.exec(text.trim());
  return match === null ? null : { host: match[1], port: match[2] };
}

function isIpv4(text: string): boolean {
  const parts = text.split('.');
  return parts.length === 4 && parts.every((part) => /^\d{1,3}$/.test(part) && Number(part) < 256);
}

/** Whether the text is an IPv6 address. A zone, as in fe80::1%eth0, is accepted without a check. */
function isIpv6(text: string): boolean {
  return URL.canParse(`http://[${text.replace(/%[A-Za-z0-9._-]+$/, '')}]/`);
}
