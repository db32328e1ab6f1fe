/** Finds the state on a tap that dwcp cannot recreate on another host. */
import {
  BRIDGE_PORT_FLAGS,
  MACVTAP_MODES,
  TAP_EXTRAS_MAX,
  TEXT_LENGTH_MAX,
  type UnsupportedTapState,
} from '../../../ports/qemu/taps.ts';
import { readTextOrEmpty } from '../../process/find.ts';
import {
  batchedOutputOf,
  findLinkByName,
  type IpLink,
  linkInfoDataOf,
  linkKindOf,
  queryIprouteJson,
} from '../../vmm/host/iproute.ts';
import { HOOK_ALIAS_PREFIX } from './attachment.ts';

const FIREWALL_DUMP_COMMANDS: readonly (readonly string[])[] = [
  ['nft', 'list', 'ruleset'],
  ['iptables-save'],
  ['ip6tables-save'],
  ['ebtables-save'],
];
/** Port settings that dwcp does not carry, and that a plain port lacks or has as 0. */
const UNMIGRATED_PORT_SETTINGS = ['backup_port', 'backup_nhid', 'mcast_max_groups'];

/** The interface need not exist: firewall rules may name it all the same. */
export async function readUnsupportedTapState(
  name: string,
  links: readonly IpLink[],
): Promise<readonly UnsupportedTapState[]> {
  const link = findLinkByName(links, name);
  const tapStateReaders =
    link === undefined
      ? []
      : [
          readStaticAddresses,
          readStaticRoutes,
          readPermanentNeighbours,
          readCustomQdiscs,
          readMulticastGroups,
        ];
  const read = await Promise.all(
    [...tapStateReaders, findFirewallRules].map((reader) => reader(name)),
  );
  const all = [...(link === undefined ? [] : unsupportedStateOfLink(link, links)), ...read.flat()];
  return all
    .slice(0, TAP_EXTRAS_MAX)
    .map(({ kind, value }) => unsupportedTapState(kind, value.slice(0, TEXT_LENGTH_MAX)));
}

function unsupportedTapState(kind: string, value: string): UnsupportedTapState {
  return { kind, value };
}

/** Null for a macvtap that dwcp cannot recreate, and for any other interface. */
export function macvtapOf(link: IpLink): { readonly parent: string; readonly mode: string } | null {
  const mode = String(linkInfoDataOf(link, 'mode'));
  const isRecreatable = linkKindOf(link) === 'macvtap' && MACVTAP_MODES.includes(mode);
  return isRecreatable && typeof link.link === 'string' ? { parent: link.link, mode } : null;
}

function unsupportedStateOfLink(
  link: IpLink,
  links: readonly IpLink[],
): readonly UnsupportedTapState[] {
  const { ifname, ifalias = '', master, linkinfo } = link;
  const extras: UnsupportedTapState[] = [];
  if (linkKindOf(link) !== 'tun' && macvtapOf(link) === null) {
    const parent = link.link ?? 'an interface of another network namespace';
    extras.push(
      unsupportedTapState(linkKindOf(link), `in ${linkInfoDataOf(link, 'mode')} mode on ${parent}`),
    );
  }
  if (linkinfo?.info_slave_kind === 'bridge') {
    for (const [key, value] of Object.entries(linkinfo.info_slave_data ?? {})) {
      const isPortSettingInUse = UNMIGRATED_PORT_SETTINGS.includes(key)
        ? Boolean(value)
        : value === true;
      if (isPortSettingInUse && !BRIDGE_PORT_FLAGS.includes(key))
        extras.push(unsupportedTapState('port setting', key));
    }
  } else if (master !== undefined) {
    extras.push(unsupportedTapState(`${linkinfo?.info_slave_kind ?? 'unknown'} master`, master));
  }
  if (link.xdp !== undefined) extras.push(unsupportedTapState('program', 'XDP'));
  if (ifalias.startsWith(HOOK_ALIAS_PREFIX))
    extras.push(unsupportedTapState('label', ifalias.slice(HOOK_ALIAS_PREFIX.length)));
  for (const upper of links) {
    if (upper.link === ifname) extras.push(unsupportedTapState('stacked interface', upper.ifname));
  }
  const isOn = (file: string): boolean => readTextOrEmpty(`/proc/sys/net/${file}`).trim() === '1';
  if (isOn(`ipv4/conf/${ifname}/proxy_arp`))
    extras.push(unsupportedTapState('sysctl', 'proxy_arp'));
  if (isOn(`ipv6/conf/${ifname}/proxy_ndp`))
    extras.push(unsupportedTapState('sysctl', 'proxy_ndp'));
  return extras;
}

interface Address {
  readonly local: string;
  readonly prefixlen: number;
  readonly dynamic?: boolean;
}

/** Omits the addresses that an interface gets by itself. */
async function readStaticAddresses(name: string): Promise<readonly UnsupportedTapState[]> {
  const [link] = await queryIprouteJson<{ addr_info?: Address[] }>(
    'ip',
    'address',
    'show',
    'dev',
    name,
  );
  const isAutomatic = ({ local, dynamic }: Address): boolean =>
    dynamic === true || /^fe80:(?::\w+){3,4}$/.test(local);
  return (link?.addr_info ?? [])
    .filter((address) => !isAutomatic(address))
    .map(({ local, prefixlen }) => unsupportedTapState('address', `${local}/${prefixlen}`));
}

interface Route {
  readonly dst: string;
  readonly gateway?: string;
  readonly table?: string;
  readonly protocol?: string;
}

async function readStaticRoutes(name: string): Promise<readonly UnsupportedTapState[]> {
  const all = await queryIprouteJson<Route>('ip', 'route', 'show', 'table', 'all', 'dev', name);
  return all
    .filter(({ protocol }) => protocol !== 'kernel' && protocol !== 'ra')
    .map(({ dst, gateway, table }) => {
      const parts = [dst, gateway && `via ${gateway}`, table && `table ${table}`];
      return unsupportedTapState('route', parts.filter(Boolean).join(' '));
    });
}

async function readPermanentNeighbours(name: string): Promise<readonly UnsupportedTapState[]> {
  const request = ['neighbour', 'show', 'dev', name, 'nud', 'permanent'];
  const all = await queryIprouteJson<{ dst: string; lladdr?: string }>('ip', ...request);
  return all.map(({ dst, lladdr }) => unsupportedTapState('neighbour', `${dst} lladdr ${lladdr}`));
}

/** The kernel's default qdiscs have the handle 0, and hold no filters. */
async function readCustomQdiscs(name: string): Promise<readonly UnsupportedTapState[]> {
  // Plain text, because `tc -j` prints invalid JSON for several qdiscs.
  const text = await commandOutputOrEmpty(['tc', 'qdisc', 'show', 'dev', name]);
  return [...text.matchAll(/^qdisc (\S+) (?!0:)/gm)].map(([, kind = '']) =>
    unsupportedTapState('tc qdisc', kind),
  );
}

async function readMulticastGroups(name: string): Promise<readonly UnsupportedTapState[]> {
  const text = await commandOutputOrEmpty(['bridge', 'mdb', 'show']);
  return [...text.matchAll(/ port (\S+) grp (\S+).* permanent/g)]
    .filter(([, port]) => port === name)
    .map(([, , group = '']) => unsupportedTapState('multicast group', group));
}

async function findFirewallRules(name: string): Promise<readonly UnsupportedTapState[]> {
  const texts = await Promise.all(FIREWALL_DUMP_COMMANDS.map(commandOutputOrEmpty));
  const isNamedInRules = texts.some((text) => parseRuleInterfaces(text).includes(name));
  return isNamedInRules ? [unsupportedTapState('firewall rules for', name)] : [];
}

/** The names that a firewall's rules may match an interface by. nft quotes them, except in a hook's devices. */
export function parseRuleInterfaces(rules: string): readonly string[] {
  const interfacePattern =
    /"([^"\n]*)"|\bdevices = \{([^}]*)\}|\s(?:-[io]|--physdev-(?:in|out)) (\S+)/g;
  return [...rules.matchAll(interfacePattern)].flatMap(
    ([, quoted, devices, option]) => quoted ?? option ?? devices?.match(/[^\s",]+/g) ?? [],
  );
}

/** Empty on a host that lacks the program, or the kernel's part of it. */
async function commandOutputOrEmpty(argv: readonly string[]): Promise<string> {
  return (await batchedOutputOf(argv)) ?? '';
}
