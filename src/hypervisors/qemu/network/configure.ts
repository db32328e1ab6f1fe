/** Gives an interface the settings of its attachment. Only the interface is changed, never its bridge. */
import { writeFileSync } from 'node:fs';
import {
  type Command,
  detailOf,
  iproute,
  type Link,
  type PortVlans,
  query,
  type VlanRange,
  vlansOf,
} from '../../vmm/host/iproute.ts';
import type { Attachment, BridgePort, LinkFlag } from './attachment.ts';
import { incompatibleNetworkError } from './plan.ts';
import { portSettingsOf } from './read-attachments.ts';

const FLAG_ARGS: Readonly<Record<LinkFlag, readonly string[]>> = {
  PROMISC: ['promisc', 'on'],
  ALLMULTI: ['allmulticast', 'on'],
  NOARP: ['arp', 'off'],
};

/** The interface comes up last, so that no frame passes before its isolation and VLANs hold. */
export async function configure(name: string, wanted: Attachment): Promise<void> {
  const { bridge, macvtap } = wanted;
  const link = await readLink(name);
  const wasUp = link.flags.includes('UP');
  // MTU and address come before the bridge, which would otherwise adopt the tap's defaults.
  await set(name, linkArgs(wanted, link));
  if (bridge !== null) {
    if (link.master !== bridge.name) await set(name, ['master', bridge.name]);
    await configurePort(name, wanted.id, bridge);
  }
  if (macvtap !== null && detailOf(link, 'mode') !== macvtap.mode) {
    await set(name, ['type', 'macvtap', 'mode', macvtap.mode]);
  }
  if (!wanted.isUp || wasUp) return;
  if (macvtap !== null) disableHostIpv6(name);
  await set(name, ['up']);
  // A macvtap stays down until `arrivalCommands`. This only proved that it can.
  if (macvtap !== null) await set(name, ['down']);
}

/**
 * The changes that draw the VM's traffic to this host. Made any earlier than the VM's arrival, they
 * would cut its neighbours here off from it while it still runs at the source.
 */
export function arrivalCommands(name: string, wanted: Attachment): readonly Command[] {
  const entries = (wanted.bridge?.staticEntries ?? []).map(({ mac, vlan, isSticky }) => [
    ...['bridge', 'fdb', 'replace', mac, 'dev', name, 'master', 'static'],
    ...(vlan === null ? [] : ['vlan', String(vlan)]),
    ...(isSticky ? ['sticky'] : []),
  ]);
  const up =
    wanted.macvtap !== null && wanted.isUp ? [['ip', 'link', 'set', 'dev', name, 'up']] : [];
  return [...entries, ...up].map((argv) => ({ argv }));
}

function linkArgs(wanted: Attachment, link: Link): readonly string[] {
  const change = (key: string, value: string | number | null, now: unknown): readonly string[] =>
    value === null || value === now ? [] : [key, String(value)];
  return [
    ...change('mtu', wanted.mtu, link.mtu),
    ...change('address', wanted.address, link.address),
    ...change('txqueuelen', wanted.txQueueLength, link.txqlen),
    ...change('alias', wanted.alias, link.ifalias),
    ...wanted.flags.flatMap((flag) => (link.flags.includes(flag) ? [] : FLAG_ARGS[flag])),
  ];
}

async function configurePort(name: string, id: string, port: BridgePort): Promise<void> {
  const differing = async (): Promise<readonly (readonly [string, boolean | number])[]> => {
    const now = portSettingsOf(await readLink(name));
    // A setting that this host does not know is off.
    return Object.entries(port.settings).filter(([key, value]) => (now[key] ?? false) !== value);
  };
  const changes = await differing();
  if (changes.length > 0) {
    await set(name, ['type', 'bridge_slave', ...changes.flatMap(portArgs)]);
    // A kernel ignores the settings that it does not know.
    const [lost] = await differing();
    if (lost !== undefined) {
      const problem = `needs the port setting "${portArgs(lost).join(' ')}", which the destination's kernel ignores`;
      throw incompatibleNetworkError(
        id,
        problem,
        'Upgrade that kernel, or remove the setting at the source.',
      );
    }
  }
  if (port.vlans === null) return;
  const now = vlansOf(
    await query<PortVlans>('bridge', '-compressvlans', 'vlan', 'show', 'dev', name),
    name,
  );
  for (const args of vlanChanges(now, port.vlans)) {
    await iproute('bridge', 'vlan', ...args, 'dev', name);
  }
}

function portArgs([key, value]: readonly [string, boolean | number]): readonly string[] {
  const text = typeof value === 'number' ? String(value) : value ? 'on' : 'off';
  return [key === 'multicast_router' ? 'mcast_router' : key, text];
}

/** The arguments of `bridge vlan`. A new port is in the bridge's default VLAN, which must go. */
export function vlanChanges(
  now: readonly VlanRange[],
  wanted: readonly VlanRange[],
): readonly (readonly string[])[] {
  const vid = ({ first, last }: VlanRange): readonly string[] => [
    'vid',
    first === last ? String(first) : `${first}-${last}`,
  ];
  return [
    ...now.map((range) => ['del', ...vid(range)]),
    ...wanted.map((range) => [
      ...['add', ...vid(range)],
      ...(range.isPvid ? ['pvid'] : []),
      ...(range.isUntagged ? ['untagged'] : []),
    ]),
  ];
}

/** A macvtap has the VM's address, so the host's own IPv6 on it would mislead switches and the guest. */
function disableHostIpv6(name: string): void {
  try {
    writeFileSync(`/proc/sys/net/ipv6/conf/${name}/disable_ipv6`, '1');
  } catch {
    // This kernel has no IPv6.
  }
}

async function set(name: string, args: readonly string[]): Promise<void> {
  if (args.length > 0) await iproute('ip', 'link', 'set', 'dev', name, ...args);
}

async function readLink(name: string): Promise<Link> {
  const [link] = await query<Link>('ip', '-d', 'link', 'show', 'dev', name);
  return link as Link; // `ip` fails for an interface that does not exist.
}
