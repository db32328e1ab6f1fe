/**
 * Checks XML from another host. Whoever writes a domain's XML is root on the host that starts it:
 * it can name programs to run, and files to hand to the guest.
 */

import {
  type DomainId,
  LIBVIRT_FEATURES,
  type LibvirtAllowed,
} from '../../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { DwcpError } from '../../../util/errors.ts';
import { isInsideDirectories, pathNotAllowedError, refusal } from '../../vmm/allow-list.ts';
import { attributeAt, descendants, find, findAll } from '../xml.ts';
import { disablesSecurityProfile, RESTRICTED_FEATURES } from './features.ts';
import { isInsideSubnets } from './subnets.ts';
import {
  DEVICE_SECTIONS,
  DOMAIN_SECTIONS,
  DOMAIN_TYPE_PATTERN,
  type PathUse,
  type SectionSchema,
  type ValueRule,
} from './vocabulary.ts';

export interface DomainPolicy extends LibvirtAllowed {
  /** The bridges and parent devices that VMs may use. A final `*` matches any ending. */
  readonly networks: readonly string[];
}

export interface ReferencedPath {
  readonly path: string;
  readonly use: PathUse;
}

const DEFAULT_CEPH_CONFIG_PATH = '/etc/ceph/ceph.conf';
const IMAGE_DIRECTORIES = ['/var/lib/libvirt/images', '/var/lib/libvirt/boot'];
const DEFAULT_DIRECTORIES_BY_USE: Readonly<Record<PathUse, readonly string[]>> = {
  image: IMAGE_DIRECTORIES,
  nvram: [...IMAGE_DIRECTORIES, '/var/lib/libvirt/qemu/nvram'],
  firmware: [...IMAGE_DIRECTORIES, '/usr/share', '/usr/lib/ipxe'],
  output: ['/var/log/libvirt/qemu', '/var/lib/libvirt/qemu/channel', '/run/libvirt/qemu/channel'],
};
/** libvirtd runs in `/`, so these name a file even without a slash. */
const PATH_ATTRIBUTE_PATTERN =
  /^(?:\w*(?:path|file|dir|socket)|dev|evdev|tty|template|tap|vhost|rendernode)$/i;

/** Throws unless the policy allows all of the domain. Returns the paths that it names. */
export function checkDomainXml(
  domain: XmlElement,
  id: DomainId,
  policy: DomainPolicy,
): readonly ReferencedPath[] {
  const joinedTextOf = (name: string): string =>
    findAll(domain, name)
      .map(({ text }) => text)
      .join('\0');
  if (
    domain.name !== 'domain' ||
    joinedTextOf('name') !== id.name ||
    joinedTextOf('uuid') !== id.uuid
  ) {
    throw new DwcpError('ERR_DWCP_PROTOCOL', `the XML for "${id.name}" describes another domain`);
  }
  const paths: ReferencedPath[] = [];
  const checkSection = (
    sectionPath: string,
    root: XmlElement,
    knownSections: Readonly<Record<string, SectionSchema>>,
  ): void => {
    if (policy.unchecked?.includes(sectionPath)) return;
    const refuse = (what: string): never => {
      throw refusal(id.name, what, `add "${sectionPath}" to libvirt.allow.unchecked`);
    };
    const section = Object.hasOwn(knownSections, root.name) ? knownSections[root.name] : undefined;
    const values = section
      ? collectValuesWithRules(root, section, refuse)
      : (fwCfgFiles(root) ?? refuse(`<${root.name}>`));
    for (const value of values) paths.push(...checkValueAllowed(value, id.name, policy, refuse));
    checkFeaturesAllowed(root, id.name, policy);
  };
  for (const [key, value] of Object.entries(domain.attributes)) {
    if (key === 'type' ? DOMAIN_TYPE_PATTERN.test(value) : /^(?:id$|xmlns:)/.test(key)) continue;
    throw new DwcpError(
      'ERR_DWCP_PROTOCOL',
      `the XML for "${id.name}" is not that of a QEMU domain`,
    );
  }
  for (const part of domain.children) {
    if (part.name === 'devices')
      for (const one of part.children) checkSection(`devices/${one.name}`, one, DEVICE_SECTIONS);
    else if (part.name !== 'metadata') checkSection(part.name, part, DOMAIN_SECTIONS);
  }
  return paths;
}

interface ValueWithRule {
  /** As the user would find it in the XML. */
  readonly displayName: string;
  readonly value: string;
  readonly rule: ValueRule;
}

type ThrowRefusal = (what: string) => never;

/** Returns the values that have a rule, and refuses any other that could name a file. */
function collectValuesWithRules(
  root: XmlElement,
  { elements, rules }: SectionSchema,
  refuse: ThrowRefusal,
): ValueWithRule[] {
  const values: ValueWithRule[] = [];
  for (const one of descendants(root)) {
    const { name, attributes, text, tail } = one;
    const isKnown = one === root || elements === 'any' || elements.includes(name);
    // libvirt ignores prefixes in places, and joins the pieces of a text.
    const isPlain = !name.includes(':') && !tail && !(text !== '' && one.children.length > 0);
    if (!isKnown || !isPlain) refuse(`<${name}> in <${root.name}>`);
    const unsafeReason = unsafeAttributeReason(one);
    if (unsafeReason !== null) refuse(unsafeReason);
    values.push(...impliedCephServers(one, refuse), ...routedSubnets(one, root, refuse));
    const pairs = [...Object.entries(attributes), ...(text === '' ? [] : [['', text] as const])];
    for (const [attribute, value] of pairs) {
      const key = attribute === '' ? name : `${name}@${attribute}`;
      const displayName =
        attribute === '' ? `<${name}>${value}</${name}>` : `<${name} ${attribute}='${value}'>`;
      const isPty = root.attributes['type'] === 'pty' && key === 'source@path';
      const isDisc = key === 'source@file' && isPackagedDisc(root, value);
      const rule = isPty ? /^\/dev\/pts\/\d+$/ : isDisc ? 'firmware' : ruleOf(rules, key, one);
      if (rule !== undefined) values.push({ displayName, value, rule });
      else if (
        value.includes('/') ||
        PATH_ATTRIBUTE_PATTERN.test(attribute) ||
        /:|^xmlns$/.test(attribute)
      ) {
        // <boot dev='hd'/> names a kind of device.
        if (key !== 'boot@dev') refuse(displayName);
      }
    }
  }
  return values;
}

/**
 * A disc from the distribution's packages, such as Windows' drivers. libvirt gives even a read-only
 * image to QEMU's user, so no other kind of file may pass for one.
 */
export function isPackagedDisc(disk: XmlElement, file: string): boolean {
  const { device } = disk.attributes;
  const isReadOnlyDrive =
    device === 'cdrom' || (device === 'floppy' && find(disk, 'readonly') !== undefined);
  return disk.name === 'disk' && isReadOnlyDrive && /^\/usr\/share\/.*\.(?:iso|vfd)$/.test(file);
}

function ruleOf(
  rules: SectionSchema['rules'],
  key: string,
  { attributes }: XmlElement,
): ValueRule | undefined {
  const isWritableFlash =
    key === 'loader' && attributes['type'] === 'pflash' && attributes['readonly'] !== 'yes';
  if (isWritableFlash) return 'image';
  // For Ceph, a colon would add options.
  if (key === 'source@name' && attributes['protocol'] === 'rbd') return /^[^:\\]+$/;
  return Object.hasOwn(rules, key) ? rules[key] : undefined;
}

/** What is dangerous by an attribute that is missing, or by a combination of them. */
function unsafeAttributeReason(part: XmlElement): string | null {
  const { type, model } = part.attributes;
  if (
    part.name === 'seclabel' &&
    type === 'none' &&
    model !== 'none' &&
    !disablesSecurityProfile(part)
  )
    return 'a <seclabel> that turns confinement off';
  return part.name === 'hostdev' && type !== 'usb' ? '<hostdev>' : null;
}

/** A Ceph disk without a server uses those of a configuration file, which then stands for them. */
function impliedCephServers(layer: XmlElement, refuse: ThrowRefusal): ValueWithRule[] {
  const isDiskOrBackingStore = layer.name === 'disk' || layer.name === 'backingStore';
  if (!isDiskOrBackingStore || layer.attributes['type'] !== 'network') return [];
  return findAll(layer, 'source').flatMap((source) => {
    if (find(source, 'host') !== undefined) return [];
    if (source.attributes['protocol'] !== 'rbd') refuse('a network disk that names no server');
    const value = attributeAt(source, 'config', 'file') ?? DEFAULT_CEPH_CONFIG_PATH;
    return { displayName: `a Ceph disk on the servers of ${value}`, value, rule: 'server' };
  });
}

/** In `<source>`, addresses and routes are set on the host's end of a tap, and draw traffic to it. */
function routedSubnets(part: XmlElement, nic: XmlElement, refuse: ThrowRefusal): ValueWithRule[] {
  if (part.name !== 'source') return [];
  return [...findAll(part, 'ip'), ...findAll(part, 'route')].flatMap(({ name, attributes }) => {
    const { address = '', peer, prefix, netmask } = attributes;
    if (nic.attributes['type'] !== 'ethernet') refuse(`<${name}> in <source>`);
    if (prefix === undefined || netmask !== undefined)
      refuse(`a tap whose <${name}> has a netmask or no prefix`);
    return [address, peer ?? []].flat().map((each) => {
      const value = `${each}/${prefix}`;
      return { displayName: `a tap that routes ${value}`, value, rule: 'subnet' } as const;
    });
  });
}

/** The files of a `<qemu:commandline>` that only has `-fw_cfg`, as for Ignition. Null for all else. */
function fwCfgFiles({ name, children }: XmlElement): ValueWithRule[] | null {
  const isPlain = (arg: XmlElement): boolean =>
    arg.name === 'qemu:arg' && Object.keys(arg.attributes).join() === 'value';
  if (name !== 'qemu:commandline' || !children.every(isPlain)) return null;
  const args = children.map(({ attributes }) => attributes['value']);
  const files: ValueWithRule[] = [];
  for (let at = 0; at < args.length; at += 2) {
    const value = /^(?:name=)?opt\/[\w./-]+,file=([^,]+)$/.exec(args[at + 1] ?? '')?.[1];
    if (args[at] !== '-fw_cfg' || value === undefined) return null;
    files.push({ displayName: value, value, rule: 'image' });
  }
  return files;
}

function checkFeaturesAllowed(
  section: XmlElement,
  vm: string,
  { features = [] }: LibvirtAllowed,
): void {
  const parts = descendants(section);
  for (const feature of LIBVIRT_FEATURES.filter((each) => !features.includes(each))) {
    const { description, isUsedBy } = RESTRICTED_FEATURES[feature];
    if (parts.some((part) => isUsedBy(part, section)))
      throw refusal(vm, description, `add "${feature}" to libvirt.allow.features`);
  }
}

function checkValueAllowed(
  { displayName, value, rule }: ValueWithRule,
  vm: string,
  policy: DomainPolicy,
  refuse: ThrowRefusal,
): ReferencedPath[] {
  if (rule instanceof RegExp) return rule.test(value) ? [] : refuse(displayName);
  if (typeof rule === 'object') {
    if (!rule.trustedPattern.test(value) && !policy.trustedFiles?.includes(value))
      throw refusal(
        vm,
        displayName,
        'and no other host can write to that file, add it to libvirt.allow.trustedFiles',
      );
  } else if (rule === 'network') {
    if (!matchesAnyPattern(value, policy.networks))
      throw refusal(vm, displayName, 'add it to network.allow');
  } else if (rule === 'subnet') {
    if (!isInsideSubnets(value, policy.subnets ?? []))
      throw refusal(vm, displayName, `add "${value.slice(0, 64)}" to libvirt.allow.subnets`);
  } else if (rule === 'server') {
    checkServerAllowed(vm, value, policy, displayName);
  } else {
    if (!isInsideDirectories(value, allowedDirectoriesFor(rule, policy)))
      throw pathNotAllowedError(vm, value, 'libvirt.allow.paths');
    return [{ path: value, use: rule }];
  }
  return [];
}

export function checkServerAllowed(
  vm: string,
  server: string,
  { servers = [] }: LibvirtAllowed,
  displayName: string = `a disk on ${server}`,
): void {
  if (!matchesAnyPattern(server, servers))
    throw refusal(vm, displayName, `add "${server.slice(0, 255)}" to libvirt.allow.servers`);
}

function matchesAnyPattern(value: string, patterns: readonly string[]): boolean {
  return patterns.some((one) =>
    one.endsWith('*') ? value.startsWith(one.slice(0, -1)) : one === value,
  );
}

export function allowedDirectoriesFor(
  use: PathUse,
  { paths = [] }: LibvirtAllowed,
): readonly string[] {
  return [...DEFAULT_DIRECTORIES_BY_USE[use], ...paths];
}
