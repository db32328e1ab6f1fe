/** Gives an interface the settings of its attachment. Only the interface is changed, never its bridge. */
import { writeFileSync } from 'node:fs';
import type { BridgePort, LinkFlag, TapAttachment } from '../../../ports/qemu/taps.ts';
import {
  type Command,
  type IpLink,
  linkInfoDataOf,
  type PortVlans,
  queryIprouteJson,
  runIproute,
  type VlanRange,
  vlansOf,
} from '../../vmm/host/iproute.ts';
import { incompatibleNetworkError } from './plan.ts';
import { portSettingsOf } from './read-attachments.ts';

const IP_ARGS_BY_LINK_FLAG: Readonly<Record<LinkFlag, readonly string[]>> = {
  PROMISC: ['promisc', 'on'],
  ALLMULTI: ['allmulticast', 'on'],
  NOARP: ['arp', 'off'],
};

/** The interface comes up last, so that no frame passes before its isolation and VLANs hold. */
export async function configureInterface(name: string, wanted: TapAttachment): Promise<void> {
  const { bridge, macvtap } = wanted;
  const link = await readLink(name);
  const wasUp = link.flags.includes('UP');
  // MTU and address come before the bridge, which would otherwise adopt the tap's defaults.
  await ipLinkSet(name, linkChangeArgs(wanted, link));
  if (bridge !== null) {
    if (link.master !== bridge.name) await ipLinkSet(name, ['master', bridge.name]);
    await configurePort(name, wanted.id, bridge);
  }
  if (macvtap !== null && linkInfoDataOf(link, 'mode') !== macvtap.mode) {
    await ipLinkSet(name, ['type', 'macvtap', 'mode', macvtap.mode]);
  }
  if (!wanted.isUp || wasUp) return;
  if (macvtap !== null) disableHostIpv6(name);
  await ipLinkSet(name, ['up']);
  // A macvtap stays down until `commandsOnVmArrival`. This only proved that it can.
  if (macvtap !== null) await ipLinkSet(name, ['down']);
}

/**
 * The changes that draw the VM's traffic to this host. Made any earlier than the VM's arrival, they
 * would cut its neighbours here off from it while it still runs at the source.
 */
export function commandsOnVmArrival(name: string, wanted: TapAttachment): readonly Command[] {
  const entries = (wanted.bridge?.staticEntries ?? []).map(({ mac, vlan, isSticky }) => [
    ...['bridge', 'fdb', 'replace', mac, 'dev', name, 'master', 'static'],
    ...(vlan === null ? [] : ['vlan', String(vlan)]),
    ...(isSticky ? ['sticky'] : []),
  ]);
  const linkUpCommands =
    wanted.macvtap !== null && wanted.isUp ? [['ip', 'link', 'set', 'dev', name, 'up']] : [];
  return [...entries, ...linkUpCommands].map((argv) => ({ argv }));
}

function linkChangeArgs(wanted: TapAttachment, link: IpLink): readonly string[] {
  const argsIfChanged = (
    key: string,
    value: string | number | null,
    current: unknown,
  ): readonly string[] => (value === null || value === current ? [] : [key, String(value)]);
  return [
    ...argsIfChanged('mtu', wanted.mtu, link.mtu),
    ...argsIfChanged('address', wanted.address, link.address),
    ...argsIfChanged('txqueuelen', wanted.txQueueLength, link.txqlen),
    ...argsIfChanged('alias', wanted.alias, link.ifalias),
    ...wanted.flags.flatMap((flag) =>
      link.flags.includes(flag) ? [] : IP_ARGS_BY_LINK_FLAG[flag],
    ),
  ];
}

async function configurePort(name: string, id: string, port: BridgePort): Promise<void> {
  const readDifferingSettings = async (): Promise<
    readonly (readonly [string, boolean | number])[]
  > => {
    const current = portSettingsOf(await readLink(name));
    // A setting that this host does not know is off.
    return Object.entries(port.settings).filter(
      ([key, value]) => (current[key] ?? false) !== value,
    );
  };
  const changes = await readDifferingSettings();
  if (changes.length > 0) {
    await ipLinkSet(name, ['type', 'bridge_slave', ...changes.flatMap(portArgs)]);
    // A kernel ignores the settings that it does not know.
    const [ignoredSetting] = await readDifferingSettings();
    if (ignoredSetting !== undefined) {
      const problem = `needs the port setting "${portArgs(ignoredSetting).join(' ')}", which the destination's kernel ignores`;
      throw incompatibleNetworkError(
        id,
        problem,
        'Upgrade that kernel, or remove the setting at the source.',
      );
    }
  }
  if (port.vlans === null) return;
  const current = vlansOf(
    await queryIprouteJson<PortVlans>('bridge', '-compressvlans', 'vlan', 'show', 'dev', name),
    name,
  );
  for (const args of vlanChangeArgs(current, port.vlans)) {
    await runIproute('bridge', 'vlan', ...args, 'dev', name);
  }
}

function portArgs([key, value]: readonly [string, boolean | number]): readonly string[] {
  const text = typeof value === 'number' ? String(value) : value ? 'on' : 'off';
  return [key === 'multicast_router' ? 'mcast_router' : key, text];
}

/** The arguments of `bridge vlan`. A new port is in the bridge's default VLAN, which must go. */
export function vlanChangeArgs(
  current: readonly VlanRange[],
  wanted: readonly VlanRange[],
): readonly (readonly string[])[] {
  const vidArgs = ({ first, last }: VlanRange): readonly string[] => [
    'vid',
    first === last ? String(first) : `${first}-${last}`,
  ];
  return [
    ...current.map((range) => ['del', ...vidArgs(range)]),
    ...wanted.map((range) => [
      ...['add', ...vidArgs(range)],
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

async function ipLinkSet(name: string, args: readonly string[]): Promise<void> {
  if (args.length > 0) await runIproute('ip', 'link', 'set', 'dev', name, ...args);
}

async function readLink(name: string): Promise<IpLink> {
  const [link] = await queryIprouteJson<IpLink>('ip', '-d', 'link', 'show', 'dev', name);
  return link as IpLink; // `ip` fails for an interface that does not exist.
}
