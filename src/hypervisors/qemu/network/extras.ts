/** Finds the state on a tap that dwcp cannot recreate on another host. */
import { readTextOrEmpty } from '../../vmm/find-process.ts';
import {
  batchedOutputOf,
  findLinkByName,
  type Link,
  linkInfoDataOf,
  linkKindOf,
  queryIprouteJson,
} from '../../vmm/host/iproute.ts';
import {
  BRIDGE_PORT_FLAGS,
  EXTRAS_MAX,
  HOOK_ALIAS_PREFIX,
  MACVTAP_MODES,
  TEXT_LENGTH_MAX,
  type UnsupportedTapState,
} from './attachment.ts';

const FIREWALL_DUMP_COMMANDS: readonly (readonly string[])[] = [
  ['nft', 'list', 'ruleset'],
  ['iptables-save'],
  ['ip6tables-save'],
  ['ebtables-save'],
];
/** Port settings that dwcp does not carry, and that a plain port lacks or has as 0. */
const UNCARRIED_PORT_SETTINGS = ['backup_port', 'backup_nhid', 'mcast_max_groups'];

/** The interface need not exist: firewall rules may name it all the same. */
export async function readUnsupportedTapState(
  name: string,
  links: readonly Link[],
): Promise<readonly UnsupportedTapState[]> {
  const link = findLinkByName(links, name);
  const readers =
    link === undefined
      ? []
      : [
          readStaticAddresses,
          readStaticRoutes,
          readPermanentNeighbours,
          readCustomQdiscs,
          readMulticastGroups,
        ];
  const read = await Promise.all([...readers, findFirewallRules].map((reader) => reader(name)));
  const all = [...(link === undefined ? [] : linkExtras(link, links)), ...read.flat()];
  return all
    .slice(0, EXTRAS_MAX)
    .map(({ kind, value }) => createExtraSetting(kind, value.slice(0, TEXT_LENGTH_MAX)));
}

function createExtraSetting(kind: string, value: string): UnsupportedTapState {
  return { kind, value };
}

/** Null for a macvtap that dwcp cannot recreate, and for any other interface. */
export function macvtapOf(link: Link): { readonly parent: string; readonly mode: string } | null {
  const mode = String(linkInfoDataOf(link, 'mode'));
  const isRecreatable = linkKindOf(link) === 'macvtap' && MACVTAP_MODES.includes(mode);
  return isRecreatable && typeof link.link === 'string' ? { parent: link.link, mode } : null;
}

function linkExtras(link: Link, links: readonly Link[]): readonly UnsupportedTapState[] {
  const { ifname, ifalias = '', master, linkinfo } = link;
  const extras: UnsupportedTapState[] = [];
  if (linkKindOf(link) !== 'tun' && macvtapOf(link) === null) {
    const parent = link.link ?? 'an interface of another network namespace';
    extras.push(
      createExtraSetting(linkKindOf(link), `in ${linkInfoDataOf(link, 'mode')} mode on ${parent}`),
    );
  }
  if (linkinfo?.info_slave_kind === 'bridge') {
    for (const [key, value] of Object.entries(linkinfo.info_slave_data ?? {})) {
      const isSet = UNCARRIED_PORT_SETTINGS.includes(key) ? Boolean(value) : value === true;
      if (isSet && !BRIDGE_PORT_FLAGS.includes(key))
        extras.push(createExtraSetting('port setting', key));
    }
  } else if (master !== undefined) {
    extras.push(createExtraSetting(`${linkinfo?.info_slave_kind ?? 'unknown'} master`, master));
  }
  if (link.xdp !== undefined) extras.push(createExtraSetting('program', 'XDP'));
  if (ifalias.startsWith(HOOK_ALIAS_PREFIX))
    extras.push(createExtraSetting('label', ifalias.slice(HOOK_ALIAS_PREFIX.length)));
  for (const upper of links) {
    if (upper.link === ifname) extras.push(createExtraSetting('stacked interface', upper.ifname));
  }
  const isOn = (file: string): boolean => readTextOrEmpty(`/proc/sys/net/${file}`).trim() === '1';
  if (isOn(`ipv4/conf/${ifname}/proxy_arp`)) extras.push(createExtraSetting('sysctl', 'proxy_arp'));
  if (isOn(`ipv6/conf/${ifname}/proxy_ndp`)) extras.push(createExtraSetting('sysctl', 'proxy_ndp'));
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
    .map(({ local, prefixlen }) => createExtraSetting('address', `${local}/${prefixlen}`));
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
      return createExtraSetting('route', parts.filter(Boolean).join(' '));
    });
}

async function readPermanentNeighbours(name: string): Promise<readonly UnsupportedTapState[]> {
  const request = ['neighbour', 'show', 'dev', name, 'nud', 'permanent'];
  const all = await queryIprouteJson<{ dst: string; lladdr?: string }>('ip', ...request);
  return all.map(({ dst, lladdr }) => createExtraSetting('neighbour', `${dst} lladdr ${lladdr}`));
}

/** The kernel's default qdiscs have the handle 0, and hold no filters. */
async function readCustomQdiscs(name: string): Promise<readonly UnsupportedTapState[]> {
  // Plain text, because `tc -j` prints invalid JSON for several qdiscs.
  const text = await commandOutputOrEmpty(['tc', 'qdisc', 'show', 'dev', name]);
  return [...text.matchAll(/^qdisc (\S+) (?!0:)/gm)].map(([, kind = '']) =>
    createExtraSetting('tc qdisc', kind),
  );
}

async function readMulticastGroups(name: string): Promise<readonly UnsupportedTapState[]> {
  const text = await commandOutputOrEmpty(['bridge', 'mdb', 'show']);
  return [...text.matchAll(/ port (\S+) grp (\S+).* permanent/g)]
    .filter(([, port]) => port === name)
    .map(([, , group = '']) => createExtraSetting('multicast group', group));
}

async function findFirewallRules(name: string): Promise<readonly UnsupportedTapState[]> {
  const texts = await Promise.all(FIREWALL_DUMP_COMMANDS.map(commandOutputOrEmpty));
  const isNamed = texts.some((text) => parseRuleInterfaces(text).includes(name));
  return isNamed ? [createExtraSetting('firewall rules for', name)] : [];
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
