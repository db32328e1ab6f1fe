/** This host's counterpart of an address on which a console listened elsewhere. */
import { lookup } from 'node:dns/promises';
import { BlockList, createServer, isIPv6 } from 'node:net';
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';

export function isWildcard(host: string): boolean {
  return ['', '0.0.0.0', '::'].includes(host);
}

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || host.startsWith('127.');
}

/** `host` itself if this host can listen there. */
export async function localListenAddressFor(host: string): Promise<string> {
  if (isWildcard(host) || isLoopback(host) || (await tryListenErrno(host, 0)) === null) return host;
  const { address } = await lookup(host).catch(() => ({ address: host }));
  const ownInterfaces = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  return localAddressInSubnetOf(address, ownInterfaces);
}

/**
 * The own address in the narrowest subnet that contains `address`. Without one it is loopback,
 * because any other network might let more people reach the console.
 */
export function localAddressInSubnetOf(
  address: string,
  ownInterfaces: readonly Pick<NetworkInterfaceInfo, 'cidr'>[],
): string {
  const familyOf = (each: string): 'ipv4' | 'ipv6' => (isIPv6(each) ? 'ipv6' : 'ipv4');
  const sameSubnetAddresses = ownInterfaces.flatMap(({ cidr }) => {
    const [host = '', prefixBits] = cidr?.split('/') ?? [];
    // Every interface has a link-local address, so one does not identify a network.
    if (familyOf(host) !== familyOf(address) || host === '' || host.startsWith('fe80:')) return [];
    const subnet = new BlockList();
    subnet.addSubnet(host, Number(prefixBits), familyOf(host));
    return subnet.check(address, familyOf(host)) ? [{ host, bits: Number(prefixBits) }] : [];
  });
  const [longestPrefixMatch] = sameSubnetAddresses.sort((a, b) => b.bits - a.bits);
  return longestPrefixMatch?.host ?? (isIPv6(address) ? '::1' : '127.0.0.1');
}

export async function isAddressInUse(host: string, port: number): Promise<boolean> {
  for (const address of host === 'localhost' ? ['127.0.0.1', '::1'] : [host]) {
    if ((await tryListenErrno(address, port)) === 'EADDRINUSE') return true;
  }
  return false;
}

function tryListenErrno(host: string, port: number): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer((client) => client.destroy());
    server.on('error', ({ code = 'error' }: NodeJS.ErrnoException) => resolve(code));
    const place = host === '' ? { port } : { host, port };
    server.listen({ ...place, exclusive: true }, () => server.close(() => resolve(null)));
  });
}
