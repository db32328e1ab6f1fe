/** Network addresses: IPv4, IPv6 and host names. */

import { integerInRange } from './number.ts';
import type { Validator } from './validator.ts';

export interface Address {
  /** An IPv6 address has no brackets here. */
  readonly host: string;
  readonly port: number;
}

const HOST_NAME_PATTERN =
  /^(?=.{1,253}$)[A-Za-z0-9_](?:[A-Za-z0-9_-]*[A-Za-z0-9_])?(?:\.[A-Za-z0-9_-]+)*\.?$/;

export const port: Validator<number> = integerInRange({ min: 0, max: 65_535 });

export const host: Validator<string> = {
  allowed: 'an address or the name of a host, such as 10.0.0.1, ::1 or host-a.example',
  read: (value) => {
    if (typeof value !== 'string') return null;
    const text = value.trim().replace(/^\[(.*)\]$/, '$1');
    if (text.includes(':')) return isIpv6(text) ? text : null;
    if (/^[\d.]+$/.test(text)) return isIpv4(text) ? text : null;
    return HOST_NAME_PATTERN.test(text) ? text : null;
  },
};

/** Accepts `HOST:PORT` or `{ host, port }`. Port 0 lets the kernel choose. */
export const address: Validator<Address> = {
  allowed:
    'HOST:PORT with a port from 0 to 65535, such as 10.0.0.1:7000, [::1]:7000 or host-a:7000',
  read: (value) => {
    const parts = typeof value === 'string' ? splitHostPort(value.trim()) : value;
    if (typeof parts !== 'object' || parts === null) return null;
    const fields = parts as { readonly host?: unknown; readonly port?: unknown };
    const [name, number] = [host.read(fields.host), port.read(fields.port)];
    return name === null || number === null ? null : { host: name, port: number };
  },
};

/** Returns `HOST:PORT`, with brackets around an IPv6 address. */
export function formatAddress({ host: name, port: number }: Address): string {
  return name.includes(':') ? `[${name}]:${number}` : `${name}:${number}`;
}

/**
 * Splits `HOST:PORT`. An IPv6 address needs brackets, or its last group would look like the port.
 */
function splitHostPort(text: string): object | null {
  const match = /^(\[[^\]]*\]|[^:]*):(\d{1,5})$/.exec(text);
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
