/** Reads from the kernel how a running QEMU's taps are connected, whoever set them up. */

import {
  BRIDGE_PORT_FLAGS,
  type BridgePort,
  LINK_FLAGS,
  NUMERIC_PORT_SETTINGS,
  type TapAttachment,
} from '../../../ports/qemu/taps.ts';
import { linkTargetOf } from '../../process/find.ts';
import type { OptionSettings } from '../../vmm/command-line.ts';
import {
  findLinkByName,
  type IpLink,
  isBridge,
  linkInfoDataOf,
  linkKindOf,
  queryIprouteJson,
  readLinks,
  readVlans,
  vlanFilterProtocolOf,
  vlansOf,
} from '../../vmm/host/iproute.ts';
import { defaultBridgePort, unconnectedAttachment } from './attachment.ts';
import { macvtapOf, readUnsupportedTapState } from './extras.ts';
import { interfaceNamesByFd } from './open-interfaces.ts';

export interface TapBackend {
  readonly id: string;
  /** The settings that `info network` prints. */
  readonly settings: OptionSettings;
  readonly queues: number;
}

interface ForwardingEntry {
  readonly mac: string;
  readonly vlan?: number;
  readonly master?: string;
  readonly state?: string;
  readonly flags?: readonly string[];
}

/** `backends` are in the order in which QEMU created them. */
export async function readAttachments(
  backends: readonly TapBackend[],
  pid: number,
): Promise<readonly TapAttachment[]> {
  if (backends.length === 0) return [];
  const namespace = linkTargetOf(`/proc/${pid}/ns/net`);
  if (namespace !== '' && namespace !== linkTargetOf('/proc/self/ns/net')) {
    return backends.map((backend) =>
      unreadableAttachment(backend, 'in another network namespace than the agent'),
    );
  }
  const links = await readLinks();
  const linksByBackend = matchBackendsToLinks(backends, await interfaceNamesByFd(pid), links);
  return Promise.all(
    backends.map((backend) => {
      const link = linksByBackend.get(backend);
      return link === undefined
        ? attachmentFromOptions(backend)
        : readAttachment(backend, link, links);
    }),
  );
}

/**
 * QEMU reports neither name nor descriptor for a tap that a helper created, and the old name for a
 * renamed one. Such backends get the remaining open taps, in the order of creation.
 */
function matchBackendsToLinks(
  backends: readonly TapBackend[],
  interfaceNamesByDescriptor: ReadonlyMap<string, string>,
  links: readonly IpLink[],
): ReadonlyMap<TapBackend, IpLink> {
  const names = new Set(interfaceNamesByDescriptor.values());
  const linksByBackend = new Map<TapBackend, IpLink>();
  for (const backend of backends) {
    const { settings } = backend;
    const link = findLinkByName(
      links,
      settings.get('ifname') ?? interfaceNamesByDescriptor.get(settings.get('fd') ?? ''),
    );
    if (link !== undefined && (names.size === 0 || names.has(link.ifname)))
      linksByBackend.set(backend, link);
  }
  const assignedLinks = new Set(linksByBackend.values());
  const unassignedLinks = links
    .filter((link) => names.has(link.ifname) && !assignedLinks.has(link))
    .sort((one, other) => one.ifindex - other.ifindex);
  for (const backend of backends) {
    const link =
      linksByBackend.has(backend) || backend.settings.get('fd')
        ? undefined
        : unassignedLinks.shift();
    if (link !== undefined) linksByBackend.set(backend, link);
  }
  return linksByBackend;
}

/** An agent that may not inspect QEMU still learns the bridge that a helper was asked for. */
function attachmentFromOptions(backend: TapBackend): TapAttachment {
  const bridge = backend.settings.get('br');
  if (bridge === null) return unreadableAttachment(backend, 'that the agent cannot find');
  return { ...unconnectedAttachment(backend.id), isUp: true, bridge: defaultBridgePort(bridge) };
}

function unreadableAttachment({ id, queues }: TapBackend, where: string): TapAttachment {
  return { ...unconnectedAttachment(id), queues, extras: [{ kind: 'an interface', value: where }] };
}

async function readAttachment(
  backend: TapBackend,
  link: IpLink,
  links: readonly IpLink[],
): Promise<TapAttachment> {
  const master = findLinkByName(links, link.master);
  const [bridge, extras] = await Promise.all([
    master !== undefined && isBridge(master) ? readBridgePort(link, master) : null,
    readUnsupportedTapState(link.ifname, links),
  ]);
  const macvtap = macvtapOf(link);
  return {
    id: backend.id,
    name: link.ifname,
    isPersistent: linkInfoDataOf(link, 'persist') === true,
    queues: backend.queues,
    isUp: link.flags.includes('UP'),
    mtu: link.mtu,
    // A plain tap that stands in for another kind of interface must not take the NIC's address.
    address: linkKindOf(link) === 'tun' || macvtap !== null ? (link.address ?? null) : null,
    txQueueLength: link.txqlen ?? null,
    flags: LINK_FLAGS.filter((flag) => link.flags.includes(flag)),
    alias: link.ifalias ?? null,
    bridge,
    macvtap,
    extras,
  };
}

async function readBridgePort(link: IpLink, bridge: IpLink): Promise<BridgePort> {
  const [vlans, entries] = await Promise.all([
    readVlans([bridge]),
    queryIprouteJson<ForwardingEntry>('bridge', 'fdb', 'show', 'dev', link.ifname),
  ]);
  const vlanFilterProtocol = vlanFilterProtocolOf(bridge);
  return {
    name: bridge.ifname,
    isUp: bridge.flags.includes('UP'),
    mtu: bridge.mtu,
    filtering: vlanFilterProtocol,
    settings: portSettingsOf(link),
    vlans: vlanFilterProtocol === 'off' ? null : vlansOf(vlans, link.ifname),
    staticEntries: entries
      .filter(({ master, state }) => master !== undefined && state === 'static')
      .map(({ mac, vlan = null, flags = [] }) => {
        return { mac, vlan, isSticky: flags.includes('sticky') };
      }),
  };
}

export function portSettingsOf(link: IpLink): BridgePort['settings'] {
  const settings: Record<string, boolean | number> = {};
  for (const [key, value] of Object.entries(link.linkinfo?.info_slave_data ?? {})) {
    if (BRIDGE_PORT_FLAGS.includes(key)) settings[key] = value === true;
    else if (NUMERIC_PORT_SETTINGS.includes(key)) settings[key] = Number(value);
  }
  return settings;
}
