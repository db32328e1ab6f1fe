/**
 * Checks XML from another host. Whoever writes a domain's XML is root on the host that starts it:
 * it can name programs to run, and files to hand to the guest.
 */

import type { DomainId, LibvirtAllowed } from '../../../ports/libvirt/daemon.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isBelow, refusal } from '../../vmm/allow-list.ts';
import { descendants, findAll, type XmlElement } from '../xml.ts';
import {
  DEVICES,
  DOMAIN_TYPE,
  type PathUse,
  type Rule,
  SETTINGS,
  type Section,
} from './vocabulary.ts';

export interface DomainPolicy extends LibvirtAllowed {
  /** The bridges and parent devices that VMs may use. A final `*` matches any ending. */
  readonly networks: readonly string[];
}

export interface NamedPath {
  readonly path: string;
  readonly use: PathUse;
}

const IMAGES = ['/var/lib/libvirt/images', '/var/lib/libvirt/boot'];
const BUILT_IN: Readonly<Record<PathUse, readonly string[]>> = {
  image: IMAGES,
  nvram: [...IMAGES, '/var/lib/libvirt/qemu/nvram'],
  firmware: [...IMAGES, '/usr/share', '/usr/lib/ipxe'],
  output: ['/var/log/libvirt/qemu', '/var/lib/libvirt/qemu/channel', '/run/libvirt/qemu/channel'],
};
/** libvirtd runs in `/`, so these name a file even without a slash. */
const PATH_ATTRIBUTE =
  /^(?:\w*(?:path|file|dir|socket)|dev|evdev|tty|template|tap|vhost|rendernode)$/i;

/** Throws unless the policy allows all of the domain. Returns the paths that it names. */
export function checkDomainXml(
  domain: XmlElement,
  id: DomainId,
  policy: DomainPolicy,
): readonly NamedPath[] {
  const only = (name: string): string =>
    findAll(domain, name)
      .map(({ text }) => text)
      .join('\0');
  if (domain.name !== 'domain' || only('name') !== id.name || only('uuid') !== id.uuid) {
    throw new DwcpError('ERR_DWCP_PROTOCOL', `the XML for "${id.name}" describes another domain`);
  }
  const paths: NamedPath[] = [];
  const check = (
    place: string,
    root: XmlElement,
    known: Readonly<Record<string, Section>>,
  ): void => {
    if (policy.unchecked?.includes(place)) return;
    const refuse = (what: string): never => {
      throw refusal(id.name, what, `add "${place}" to libvirt.allow.unchecked`);
    };
    const section = Object.hasOwn(known, root.name) ? known[root.name] : undefined;
    const values = valuesOf(root, section ?? refuse(`<${root.name}>`), refuse);
    for (const value of values) paths.push(...checkValue(value, id.name, policy, refuse));
  };
  for (const [key, value] of Object.entries(domain.attributes)) {
    if (key === 'type' ? DOMAIN_TYPE.test(value) : /^(?:id$|xmlns:)/.test(key)) continue;
    throw new DwcpError(
      'ERR_DWCP_PROTOCOL',
      `the XML for "${id.name}" is not that of a QEMU domain`,
    );
  }
  for (const part of domain.children) {
    if (part.name === 'devices')
      for (const one of part.children) check(`devices/${one.name}`, one, DEVICES);
    else if (part.name !== 'metadata') check(part.name, part, SETTINGS);
  }
  return paths;
}

interface Value {
  /** As the user would find it in the XML. */
  readonly shown: string;
  readonly value: string;
  readonly rule: Rule;
}

type Refuse = (what: string) => never;

/** Returns the values that have a rule, and refuses any other that could name a file. */
function valuesOf(root: XmlElement, { elements, rules }: Section, refuse: Refuse): Value[] {
  const values: Value[] = [];
  for (const one of descendants(root)) {
    const { name, attributes, text, tail } = one;
    const isKnown = one === root || elements === 'any' || elements.includes(name);
    // libvirt ignores prefixes in places, and joins the pieces of a text.
    const isPlain = !name.includes(':') && !tail && !(text !== '' && one.children.length > 0);
    if (!isKnown || !isPlain) refuse(`<${name}> in <${root.name}>`);
    const odd = oddity(one, root);
    if (odd !== null) refuse(odd);
    const pairs = [...Object.entries(attributes), ...(text === '' ? [] : [['', text] as const])];
    for (const [attribute, value] of pairs) {
      const key = attribute === '' ? name : `${name}@${attribute}`;
      const shown =
        attribute === '' ? `<${name}>${value}</${name}>` : `<${name} ${attribute}='${value}'>`;
      const isPty = root.attributes['type'] === 'pty' && key === 'source@path';
      const rule = isPty ? /^\/dev\/pts\/\d+$/ : ruleOf(rules, key, one);
      if (rule !== undefined) values.push({ shown, value, rule });
      else if (
        value.includes('/') ||
        PATH_ATTRIBUTE.test(attribute) ||
        /:|^xmlns$/.test(attribute)
      ) {
        // <boot dev='hd'/> names a kind of device.
        if (key !== 'boot@dev') refuse(shown);
      }
    }
  }
  return values;
}

function ruleOf(
  rules: Section['rules'],
  key: string,
  { attributes }: XmlElement,
): Rule | undefined {
  const isWritableFlash =
    key === 'loader' && attributes['type'] === 'pflash' && attributes['readonly'] !== 'yes';
  if (isWritableFlash) return 'image';
  return Object.hasOwn(rules, key) ? rules[key] : undefined;
}

/** What is dangerous by an attribute that is missing, or by a combination of them. */
function oddity({ name, attributes, children }: XmlElement, root: XmlElement): string | null {
  const { type, model, mode, protocol } = attributes;
  if (name === 'seclabel' && type === 'none' && model !== 'none')
    return 'a <seclabel> that turns confinement off';
  if (name !== 'source') return null;
  const isSocket = ['unix', 'tcp'].includes(root.attributes['type'] ?? '');
  if (isSocket && mode === undefined) return `a <${root.name}> that connects to a socket`;
  const hasServer = children.some((child) => child.name === 'host');
  return protocol !== undefined && !hasServer ? 'a network disk that names no server' : null;
}

function checkValue(
  { shown, value, rule }: Value,
  vm: string,
  policy: DomainPolicy,
  refuse: Refuse,
): NamedPath[] {
  if (rule instanceof RegExp) return rule.test(value) ? [] : refuse(shown);
  if (rule === 'network' || rule === 'server') {
    const [allowed = [], key] =
      rule === 'network'
        ? [policy.networks, 'network.allow']
        : [policy.servers, 'libvirt.allow.servers'];
    const matches = (one: string): boolean =>
      one.endsWith('*') ? value.startsWith(one.slice(0, -1)) : one === value;
    if (!allowed.some(matches)) throw refusal(vm, shown, `add it to ${key}`);
    return [];
  }
  const named = { path: value, use: rule };
  if (!isBelow(value, directoriesFor(rule, policy))) throw pathRefusal(vm, value);
  return [named];
}

export function directoriesFor(use: PathUse, { paths = [] }: LibvirtAllowed): readonly string[] {
  return [...BUILT_IN[use], ...paths];
}

export function pathRefusal(vm: string, path: string, how = ''): DwcpError {
  return refusal(vm, `the path ${path}${how}`, 'add it or its directory to libvirt.allow.paths');
}
