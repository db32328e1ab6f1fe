/** Compares the addresses of a routed tap with the subnets that this host allows. */
import { z } from 'zod';

/** Strict, because libvirt reads a number with a leading zero as octal. */
export const subnetSchema: z.ZodType<string> = z.union(
  [z.cidrv4(), z.cidrv6()],
  'a subnet such as 203.0.113.0/24 or 2001:db8::/48',
);

export function isInsideSubnets(subnet: string, allowedSubnets: readonly string[]): boolean {
  const bits = prefixBitsOf(subnet);
  return allowedSubnets.map(prefixBitsOf).some((allowed) => allowed && bits?.startsWith(allowed));
}

/** The family, and then the bits of the prefix. Null for text that is no subnet. */
function prefixBitsOf(subnet: string): string | null {
  if (!subnetSchema.safeParse(subnet).success) return null;
  const [address = '', length] = subnet.split('/');
  const isIpv6 = address.includes(':');
  const bits = isIpv6
    ? ipv6GroupsOf(address).map((group) => Number.parseInt(group, 16).toString(2).padStart(16, '0'))
    : address.split('.').map((byte) => Number(byte).toString(2).padStart(8, '0'));
  return `${isIpv6 ? 'v6' : 'v4'} ${bits.join('').slice(0, Number(length))}`;
}

function ipv6GroupsOf(address: string): readonly string[] {
  // A URL has the address in hexadecimal only, also one that ended in an IPv4 address.
  const halves = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::');
  const [head = [], tail = []] = halves.map((half) => half.split(':').filter(Boolean));
  return [...head, ...Array<string>(8 - head.length - tail.length).fill('0'), ...tail];
}
