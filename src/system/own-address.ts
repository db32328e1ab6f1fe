/** Looks for an address among this host's network interfaces. */
import { BlockList, isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';

/** The first address in a subnet such as 10.1.0.0/24. An interface that is down has none. */
export function ownAddressIn(subnet: string): string | null {
  const [prefix = '', bits] = subnet.split('/');
  const family = isIPv6(prefix) ? 'ipv6' : 'ipv4';
  const members = new BlockList();
  members.addSubnet(prefix, Number(bits), family);
  const addresses = Object.values(networkInterfaces()).flatMap((each = []) => each);
  const isMember = ({ address }: { address: string }): boolean =>
    isIPv6(address) === isIPv6(prefix) && members.check(address, family);
  return addresses.find(isMember)?.address ?? null;
}
