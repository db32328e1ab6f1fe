/** Decides how this host gives a VM a tap, or why it cannot. Changes nothing. */
import type { BridgePort, Macvtap, TapAttachment } from '../../../ports/qemu/taps.ts';
import { DwcpError } from '../../../util/errors.ts';
import { shell } from '../../../util/shell.ts';
import {
  findLinkByName,
  type IpLink,
  isBridge,
  linkInfoDataOf,
  linkKindOf,
  type PortVlans,
  vlanFilterProtocolOf,
  vlansOf,
} from '../../vmm/host/iproute.ts';

export interface HostNetwork {
  readonly links: readonly IpLink[];
  readonly vlans: readonly PortVlans[];
  /** The patterns of `network.allow`. */
  readonly allow: readonly string[];
  readonly isMacvtapOpen: (macvtap: IpLink) => boolean;
}

export interface TapPlan {
  /** The attachment with the name, MTU and address that suit this host. A null name leaves it to the kernel. */
  readonly attachment: TapAttachment;
  /** An interface that this host's operator has prepared. It outlives the VM. */
  readonly existing: IpLink | null;
  readonly warnings: readonly string[];
}

/** Names that a kernel or a manager numbered, and that mean nothing on another host. */
const AUTO_NUMBERED_NAME = /^(?:tap|vnet)\d+$/;
/** A bridge takes the lowest address of its ports, and no unicast address is higher than this. */
const HIGHEST_UNICAST_MAC = 'fe:ff:ff:ff:ff:ff';

/** `ifname` is the name that the VM's command line insists on. Throws `ERR_DWCP_INCOMPATIBLE`. */
export function planTap(wanted: TapAttachment, ifname: string | null, host: HostNetwork): TapPlan {
  if (wanted.macvtap !== null) return planMacvtap(wanted, wanted.macvtap, host);
  const plan = planTapName(wanted, ifname, host);
  return wanted.bridge === null ? plan : planBridgePort(plan, wanted.bridge, host);
}

export function incompatibleNetworkError(id: string, problem: string, hint: string): DwcpError {
  return new DwcpError('ERR_DWCP_INCOMPATIBLE', `the VM's network ${id} ${problem}`, { hint });
}

function planTapName(wanted: TapAttachment, ifname: string | null, host: HostNetwork): TapPlan {
  const { id } = wanted;
  const name = ifname ?? (AUTO_NUMBERED_NAME.test(wanted.name ?? '') ? null : wanted.name);
  const existingLink = findLinkByName(host.links, name);
  const newTapPlan = { attachment: { ...wanted, name }, existing: null, warnings: [] };
  if (existingLink === undefined) return newTapPlan;
  if (!isFreeTap(existingLink)) {
    if (ifname !== null) {
      const problem = `needs a tap named ${name}, and the destination uses that name already`;
      throw incompatibleNetworkError(id, problem, 'Give each VM its own ifname=, or omit it.');
    }
    const warning = `network ${id}: its tap gets another name, because the destination uses ${name} already`;
    return { ...newTapPlan, attachment: { ...wanted, name: null }, warnings: [warning] };
  }
  const { master } = existingLink;
  const isBridged = wanted.bridge !== null;
  checkInterfaceAllowed(id, master ?? (isBridged ? wanted.bridge.name : existingLink.ifname), host);
  const isUnexpectedlyBridged =
    !isBridged && wanted.name !== null && wanted.extras.length === 0 && master;
  const warning = `network ${id}: ${name} is a port of ${master} at the destination, and of nothing at the source`;
  return {
    ...newTapPlan,
    existing: existingLink,
    warnings: isUnexpectedlyBridged ? [warning] : [],
  };
}

/** A multiqueue tap accepts further queues from anybody, which would take frames from another VM. */
function isFreeTap(link: IpLink): boolean {
  const isPersistent =
    linkInfoDataOf(link, 'type') === 'tap' && linkInfoDataOf(link, 'persist') === true;
  const hasQueues = Boolean(
    linkInfoDataOf(link, 'numqueues') || linkInfoDataOf(link, 'numdisabled'),
  );
  return isPersistent && !hasQueues && !link.flags.includes('LOWER_UP');
}

function planBridgePort(plan: TapPlan, port: BridgePort, host: HostNetwork): TapPlan {
  const { attachment, existing } = plan;
  const { id } = attachment;
  const bridge = requireCompatibleBridge(id, port, host);
  const ports = host.links.filter(({ master }) => master === port.name);
  const otherPorts = ports.filter((each) => each !== existing);
  const isAlreadyPort = otherPorts.length < ports.length;
  const wantedMtu = attachment.mtu ?? (isAlreadyPort ? existing?.mtu : null) ?? bridge.mtu;
  const neededMtu = Math.min(attachment.mtu ?? 0, port.mtu ?? Infinity);
  if (neededMtu > bridge.mtu) {
    const problem = `needs MTU ${neededMtu}, and the destination's bridge ${port.name} has MTU ${bridge.mtu}`;
    throw incompatibleNetworkError(id, problem, 'Raise the MTU of that bridge and of its uplink.');
  }
  // A bridge follows the lowest MTU of its ports, unless its own was set. The kernel does not say
  // whether it was, so only a bridge that differs from its ports is known to stay as it is.
  const lowestMtuOf = (links: readonly IpLink[]): number =>
    Math.min(...links.map(({ mtu }) => mtu));
  const isBridgeMtuExplicit = ports.length > 0 && lowestMtuOf(ports) !== bridge.mtu;
  const mtu =
    isBridgeMtuExplicit || Math.min(wantedMtu, lowestMtuOf(otherPorts)) === bridge.mtu
      ? wantedMtu
      : bridge.mtu;
  const warnings = [
    ...plan.warnings,
    ...strandedVlanWarnings(id, port, [bridge, ...otherPorts], host),
  ];
  if (mtu !== wantedMtu) {
    warnings.push(
      `network ${id}: its tap gets MTU ${mtu} instead of ${wantedMtu}, so that the destination's bridge ${port.name} keeps its MTU`,
    );
  }
  const address = isAlreadyPort ? null : choosePortMac(attachment.address, bridge, otherPorts);
  return { attachment: { ...attachment, mtu, address }, existing, warnings };
}

function requireCompatibleBridge(id: string, port: BridgePort, host: HostNetwork): IpLink {
  const { name } = port;
  const refuse = (problem: string, hint: string): DwcpError =>
    incompatibleNetworkError(id, `is on bridge ${name}, ${problem}`, hint);
  checkInterfaceAllowed(id, name, host);
  const bridge = findLinkByName(host.links, name);
  if (bridge === undefined || !isBridge(bridge)) {
    const hint = `Create it on the destination: ${shell`ip link add ${name} type bridge`}`;
    throw refuse('and the destination has no bridge of that name', hint);
  }
  if (port.isUp && !bridge.flags.includes('UP')) {
    throw refuse('which is down at the destination', `Run there: ${shell`ip link set ${name} up`}`);
  }
  const vlanFilterProtocol = vlanFilterProtocolOf(bridge);
  const wanted =
    port.filtering ??
    (port.vlans !== null && vlanFilterProtocol === 'off' ? 'on' : vlanFilterProtocol);
  if (wanted !== vlanFilterProtocol) {
    const problem = `whose VLAN filtering must be ${wanted} and is ${vlanFilterProtocol} at the destination`;
    throw refuse(
      problem,
      'Give the bridge the same vlan_filtering and vlan_protocol on all hosts.',
    );
  }
  const hostMacEntry = port.staticEntries.find(({ mac }) =>
    host.links.some((at) => at.address === mac),
  );
  if (hostMacEntry !== undefined) {
    const problem = `with a static entry for ${hostMacEntry.mac}, which is an address of the destination itself`;
    throw refuse(problem, 'Remove the entry at the source with: bridge fdb del');
  }
  return bridge;
}

/** An address with which the port leaves its bridge's address as it is. */
function choosePortMac(
  wanted: string | null,
  bridge: IpLink,
  otherPorts: readonly IpLink[],
): string {
  const { address = '' } = bridge;
  // Without an uplink, the bridge's address is that of whichever taps it has.
  const hasUplink = otherPorts.some((port) => linkKindOf(port) !== 'tun');
  if (!hasUplink && /[^0:]/.test(address)) return address;
  return wanted?.startsWith('fe:') && wanted > address ? wanted : HIGHEST_UNICAST_MAC;
}

function strandedVlanWarnings(
  id: string,
  port: BridgePort,
  peers: readonly IpLink[],
  host: HostNetwork,
): readonly string[] {
  const peerVlans = peers.flatMap(({ ifname }) => vlansOf(host.vlans, ifname));
  const vlansOnNoOtherPort = (port.vlans ?? [])
    .filter(
      (range) => !peerVlans.some(({ first, last }) => first <= range.last && range.first <= last),
    )
    .map(({ first, last }) => (first === last ? first : `${first}-${last}`));
  if (vlansOnNoOtherPort.length === 0) return [];
  return [
    `network ${id}: no other port of the destination's bridge ${port.name} carries VLAN ${vlansOnNoOtherPort.join(', ')}`,
  ];
}

function planMacvtap(wanted: TapAttachment, { parent }: Macvtap, host: HostNetwork): TapPlan {
  const { id, mtu, address } = wanted;
  const refuse = (problem: string, hint: string): DwcpError =>
    incompatibleNetworkError(id, `is a macvtap on ${parent}, ${problem}`, hint);
  checkInterfaceAllowed(id, parent, host);
  const link = findLinkByName(host.links, parent);
  if (link === undefined) {
    const hint = 'Give the interface the same name on all hosts.';
    throw refuse('and the destination has no interface of that name', hint);
  }
  if (wanted.isUp && !link.flags.includes('UP')) {
    throw refuse(
      'which is down at the destination',
      `Run there: ${shell`ip link set ${parent} up`}`,
    );
  }
  if (link.linkinfo?.info_slave_kind !== undefined && link.linkinfo.info_slave_kind !== 'vrf') {
    const hint = 'An interface cannot be a port and have macvtaps. Set up both hosts alike.';
    throw refuse(`which is a port of ${link.master} at the destination`, hint);
  }
  if (mtu !== null && mtu > link.mtu) {
    throw refuse(`with MTU ${mtu}, and the destination's has ${link.mtu}`, 'Raise the MTU there.');
  }
  // A VM that returns finds the macvtap that its operator once created for it.
  const parentAndStackedLinks = host.links.filter((each) => each === link || each.link === parent);
  const existingLink = parentAndStackedLinks.find((each) => each.address === address) ?? null;
  if (
    existingLink !== null &&
    (linkKindOf(existingLink) !== 'macvtap' || host.isMacvtapOpen(existingLink))
  ) {
    const problem = `and at the destination ${existingLink.ifname} is in use with its address ${address}`;
    throw refuse(problem, 'Give each VM its own MAC address.');
  }
  return {
    attachment: { ...wanted, name: existingLink?.ifname ?? null },
    existing: existingLink,
    warnings: [],
  };
}

export function checkInterfaceAllowed(
  id: string,
  name: string,
  { allow }: Pick<HostNetwork, 'allow'>,
): void {
  const matches = (pattern: string): boolean =>
    pattern.endsWith('*') ? name.startsWith(pattern.slice(0, -1)) : name === pattern;
  if (allow.some(matches)) return;
  const problem = `would be connected to ${name}, which the destination does not allow`;
  throw incompatibleNetworkError(
    id,
    problem,
    `Add ${name} to network.allow in the destination's configuration.`,
  );
}
