/** Finds the state on a tap that dwcp cannot recreate on another host. */
import { textOf } from '../../vmm/find-process.ts';
import {
  detailOf,
  findLinkByName,
  kindOf,
  type Link,
  outputOf,
  query,
} from '../../vmm/host/iproute.ts';
import {
  EXTRAS_MAX,
  type Extra,
  HOOK_ALIAS,
  MACVTAP_MODES,
  PORT_FLAGS,
  TEXT_MAX,
} from './attachment.ts';

const FIREWALLS: readonly (readonly string[])[] = [
  ['nft', 'list', 'ruleset'],
  ['iptables-save'],
  ['ip6tables-save'],
  ['ebtables-save'],
];
/** Port settings that dwcp does not carry, and that a plain port lacks or has as 0. */
const OTHER_PORT_SETTINGS = ['backup_port', 'backup_nhid', 'mcast_max_groups'];

/** The interface need not exist: firewall rules may name it all the same. */
export async function readExtras(name: string, links: readonly Link[]): Promise<readonly Extra[]> {
  const link = findLinkByName(links, name);
  const readers = link === undefined ? [] : [addresses, routes, neighbours, qdiscs, groups];
  const read = await Promise.all([...readers, firewallRules].map((reader) => reader(name)));
  const all = [...(link === undefined ? [] : linkExtras(link, links)), ...read.flat()];
  return all.slice(0, EXTRAS_MAX).map(({ kind, value }) => extra(kind, value.slice(0, TEXT_MAX)));
}

function extra(kind: string, value: string): Extra {
  return { kind, value };
}

/** Null for a macvtap that dwcp cannot recreate, and for any other interface. */
export function macvtapOf(link: Link): { readonly parent: string; readonly mode: string } | null {
  const mode = String(detailOf(link, 'mode'));
  const isKnown = kindOf(link) === 'macvtap' && MACVTAP_MODES.includes(mode);
  return isKnown && typeof link.link === 'string' ? { parent: link.link, mode } : null;
}

function linkExtras(link: Link, links: readonly Link[]): readonly Extra[] {
  const { ifname, ifalias = '', master, linkinfo } = link;
  const extras: Extra[] = [];
  if (kindOf(link) !== 'tun' && macvtapOf(link) === null) {
    const parent = link.link ?? 'an interface of another network namespace';
    extras.push(extra(kindOf(link), `in ${detailOf(link, 'mode')} mode on ${parent}`));
  }
  if (linkinfo?.info_slave_kind === 'bridge') {
    for (const [key, value] of Object.entries(linkinfo.info_slave_data ?? {})) {
      const isSet = OTHER_PORT_SETTINGS.includes(key) ? Boolean(value) : value === true;
      if (isSet && !PORT_FLAGS.includes(key)) extras.push(extra('port setting', key));
    }
  } else if (master !== undefined) {
    extras.push(extra(`${linkinfo?.info_slave_kind ?? 'unknown'} master`, master));
  }
  if (link.xdp !== undefined) extras.push(extra('program', 'XDP'));
  if (ifalias.startsWith(HOOK_ALIAS)) extras.push(extra('label', ifalias.slice(HOOK_ALIAS.length)));
  for (const upper of links) {
    if (upper.link === ifname) extras.push(extra('stacked interface', upper.ifname));
  }
  const isOn = (file: string): boolean => textOf(`/proc/sys/net/${file}`).trim() === '1';
  if (isOn(`ipv4/conf/${ifname}/proxy_arp`)) extras.push(extra('sysctl', 'proxy_arp'));
  if (isOn(`ipv6/conf/${ifname}/proxy_ndp`)) extras.push(extra('sysctl', 'proxy_ndp'));
  return extras;
}

interface Address {
  readonly local: string;
  readonly prefixlen: number;
  readonly dynamic?: boolean;
}

/** Omits the addresses that an interface gets by itself. */
async function addresses(name: string): Promise<readonly Extra[]> {
  const [link] = await query<{ addr_info?: Address[] }>('ip', 'address', 'show', 'dev', name);
  const isAutomatic = ({ local, dynamic }: Address): boolean =>
    dynamic === true || /^fe80:(?::\w+){3,4}$/.test(local);
  return (link?.addr_info ?? [])
    .filter((address) => !isAutomatic(address))
    .map(({ local, prefixlen }) => extra('address', `${local}/${prefixlen}`));
}

interface Route {
  readonly dst: string;
  readonly gateway?: string;
  readonly table?: string;
  readonly protocol?: string;
}

async function routes(name: string): Promise<readonly Extra[]> {
  const all = await query<Route>('ip', 'route', 'show', 'table', 'all', 'dev', name);
  return all
    .filter(({ protocol }) => protocol !== 'kernel' && protocol !== 'ra')
    .map(({ dst, gateway, table }) => {
      const parts = [dst, gateway && `via ${gateway}`, table && `table ${table}`];
      return extra('route', parts.filter(Boolean).join(' '));
    });
}

async function neighbours(name: string): Promise<readonly Extra[]> {
  const request = ['neighbour', 'show', 'dev', name, 'nud', 'permanent'];
  const all = await query<{ dst: string; lladdr?: string }>('ip', ...request);
  return all.map(({ dst, lladdr }) => extra('neighbour', `${dst} lladdr ${lladdr}`));
}

/** The kernel's default qdiscs have the handle 0, and hold no filters. */
async function qdiscs(name: string): Promise<readonly Extra[]> {
  // Plain text, because `tc -j` prints invalid JSON for several qdiscs.
  const text = await outputIfAny(['tc', 'qdisc', 'show', 'dev', name]);
  return [...text.matchAll(/^qdisc (\S+) (?!0:)/gm)].map(([, kind = '']) =>
    extra('tc qdisc', kind),
  );
}

async function groups(name: string): Promise<readonly Extra[]> {
  const text = await outputIfAny(['bridge', 'mdb', 'show']);
  return [...text.matchAll(/ port (\S+) grp (\S+).* permanent/g)]
    .filter(([, port]) => port === name)
    .map(([, , group = '']) => extra('multicast group', group));
}

async function firewallRules(name: string): Promise<readonly Extra[]> {
  const texts = await Promise.all(FIREWALLS.map(outputIfAny));
  const isNamed = texts.some((text) => parseRuleInterfaces(text).includes(name));
  return isNamed ? [extra('firewall rules for', name)] : [];
}

/** The names that a firewall's rules may match an interface by. nft quotes them, except in a hook's devices. */
export function parseRuleInterfaces(rules: string): readonly string[] {
  const uses = /"([^"\n]*)"|\bdevices = \{([^}]*)\}|\s(?:-[io]|--physdev-(?:in|out)) (\S+)/g;
  return [...rules.matchAll(uses)].flatMap(
    ([, quoted, devices, option]) => quoted ?? option ?? devices?.match(/[^\s",]+/g) ?? [],
  );
}

/** Empty on a host that lacks the program, or the kernel's part of it. */
async function outputIfAny(argv: readonly string[]): Promise<string> {
  return (await outputOf(argv)) ?? '';
}
