/** What a domain's XML needs of the host that runs it. */

import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { DomainPlatform, FileNeed, InterfaceNeed, Need } from '../../ports/vmm/needs.ts';
import { type DomainDisk, disksOf } from './disks/domain-disks.ts';
import { filesOfDomain, type InventoryFile, isDiskImage, isFirmwareState } from './files.ts';
import {
  attributeAt,
  descendants,
  find,
  findAll,
  formatXml,
  textAt,
  updateElements,
} from './xml.ts';

export interface IncomingDomainFacts {
  /** The files of the disks that come along. */
  readonly copiedFiles: readonly string[];
  /** The CPU that the guest really has, from the migration's cookie. */
  readonly cpu: XmlElement | undefined;
}

/** Stands for the user that libvirt runs QEMU as, who differs by host. */
export const QEMU_USER_PLACEHOLDER = '@QEMU@';
/** libvirt creates these for each domain. */
const LIBVIRT_DIRECTORY_PATTERN = /^(?:\/var\/lib|(?:\/var)?\/run)\/libvirt\/qemu\//;
/** QEMU derives these features from the guest's topology, so no host lists them. */
const TOPOLOGY_FEATURES = /^(?:ht|cmp_legacy|topoext)$/;

/** `incomingFacts` is null for a domain that boots. */
export function hostNeedsOfDomain(
  domain: XmlElement,
  incomingFacts: IncomingDomainFacts | null,
): readonly Need[] {
  // A migration drops a disk that only a boot requires.
  const isRequired = ({ element }: DomainDisk): boolean => {
    const policy = attributeAt(element, 'source', 'startupPolicy');
    return policy !== 'optional' && (policy !== 'requisite' || incomingFacts === null);
  };
  const isCopied = ({ file }: DomainDisk): boolean =>
    incomingFacts?.copiedFiles.includes(file ?? '') === true;
  const files = filesOfDomain(domain).filter(({ disk, isOptional }) =>
    disk === null ? !isOptional : isRequired(disk) && !isCopied(disk),
  );
  return [
    ...disksOf(domain)
      .filter(isRequired)
      .flatMap(({ element }) => needIfNamed('pool', attributeAt(element, 'source', 'pool'))),
    ...fileNeeds(files, domain),
    ...findAll(domain, 'devices/interface').flatMap(networkNeeds),
    ...secretNeeds(domain),
    ...findAll(domain, 'devices/graphics').flatMap(consoleNeeds),
    ...findAll(domain, 'devices/*').flatMap(characterDeviceNeeds),
    ...findAll(domain, 'seclabel').flatMap(seclabelNeeds),
    ...machineAndCpuNeeds(domain, incomingFacts?.cpu),
  ];
}

/** What must still hold for the QEMU that waits for a cutover. `liveDomain` is the destination's own XML. */
export function needsAtCutover(liveDomain: XmlElement, pid: number): readonly Need[] {
  const files = fileNeeds(filesOfDomain(liveDomain).filter(isDiskImage), liveDomain);
  const taps = findAll(liveDomain, 'devices/interface').flatMap((nic) =>
    hostInterfaceNeeds(nic).map((need) => ({ ...need, tap: attributeAt(nic, 'target', 'dev') })),
  );
  return [...files.map((need) => ({ ...need, openInPid: pid })), ...taps];
}

/** Leaves out the NVRAM and the TPM's state, which libvirt or a migration may yet create. */
export function fileNeeds(
  files: readonly InventoryFile[],
  domain: XmlElement,
): readonly FileNeed[] {
  const hasSeclabelUser = findAll(domain, 'seclabel').some(
    (label) => userOfSeclabel(label) !== undefined,
  );
  const writer = hasSeclabelUser ? undefined : QEMU_USER_PLACEHOLDER;
  return files
    .filter((each) => (each.disk === null ? !isFirmwareState(each) : isDiskImage(each)))
    .map(({ file: path, role }): FileNeed => {
      if (role === 'disk') return { kind: 'file', use: 'disk', path, writer };
      return { kind: 'file', use: role === 'medium' ? 'disc' : 'file', path };
    });
}

function networkNeeds(nic: XmlElement): readonly Need[] {
  const network = attributeAt(nic, 'source', 'network');
  return [
    // Each host's network chooses its own bridge.
    ...(nic.attributes['type'] === 'network' ? [] : hostInterfaceNeeds(nic)),
    ...needIfNamed('network', network),
    ...needIfNamed('filter', attributeAt(nic, 'filterref', 'filter')),
  ];
}

function hostInterfaceNeeds(nic: XmlElement): readonly InterfaceNeed[] {
  const { bridge, dev } = find(nic, 'source')?.attributes ?? {};
  return nic.attributes['type'] === 'direct'
    ? needIfNamed('interface', dev)
    : needIfNamed('bridge', bridge);
}

function secretNeeds(domain: XmlElement): readonly Need[] {
  return findAll(domain, 'devices')
    .flatMap(descendants)
    .flatMap(({ name, attributes }): Need[] => {
      const { type = '', uuid, usage, secret } = attributes;
      if (name === 'encryption' && secret) return [{ kind: 'secret', name: secret, usage: null }];
      if (name !== 'secret') return [];
      if (uuid) return [{ kind: 'secret', name: uuid, usage: null }];
      return usage ? [{ kind: 'secret', name: usage, usage: type }] : [];
    });
}

function consoleNeeds(graphics: XmlElement): readonly Need[] {
  const { autoport, port, tlsPort, listen = '127.0.0.1' } = graphics.attributes;
  const {
    type = 'address',
    address = listen,
    network,
  } = find(graphics, 'listen')?.attributes ?? {};
  if (type !== 'address') return needIfNamed('network', network);
  const ports = autoport === 'yes' ? [] : [port, tlsPort].map(Number).filter((each) => each > 0);
  return [{ kind: 'address', host: address, ports }];
}

function characterDeviceNeeds(device: XmlElement): readonly Need[] {
  const { type } = device.attributes;
  const { mode, host = '', service, path } = find(device, 'source')?.attributes ?? {};
  const qemuCreatesPath = type === 'file' || (type === 'unix' && mode === 'bind');
  const needs = [qemuCreatesPath && path, attributeAt(device, 'log', 'file')].flatMap(
    (file): Need[] => {
      if (!file || LIBVIRT_DIRECTORY_PATTERN.test(file)) return [];
      return [{ kind: 'file', use: 'directory', path: file.replace(/[^/]*$/, '') || '/' }];
    },
  );
  if (type === 'tcp' && mode === 'bind')
    needs.push({ kind: 'address', host, ports: [Number(service)] });
  return needs;
}

function seclabelNeeds(label: XmlElement): readonly Need[] {
  const { type, model } = label.attributes;
  if (type === 'none' || model === 'none') return [];
  const user = userOfSeclabel(label);
  return [
    ...needIfNamed('securityModel', model),
    ...(/^\+?\d+$/.test(user ?? '') ? [] : needIfNamed('user', user)),
  ];
}

function userOfSeclabel(label: XmlElement): string | undefined {
  const { type, model } = label.attributes;
  return type === 'static' && model === 'dac' ? textAt(label, 'label')?.split(':')[0] : undefined;
}

function machineAndCpuNeeds(domain: XmlElement, cpu = find(domain, 'cpu')): readonly Need[] {
  const { arch, machine } = find(domain, 'os/type')?.attributes ?? {};
  const parts = [textAt(domain, 'devices/emulator'), arch, machine, domain.attributes['type']];
  const platform: DomainPlatform = parts.map((part) => part ?? null);
  const needs: Need[] = [{ kind: 'machine', platform }];
  if (cpu === undefined || !textAt(cpu, 'model') || cpu.attributes['check'] === 'none')
    return needs;
  const comparableCpu = updateElements(cpu, '*', (child) => {
    const isNonTopologyFeature =
      child.name === 'feature' && !TOPOLOGY_FEATURES.test(child.attributes['name'] ?? '');
    return isNonTopologyFeature || child.name === 'model' ? child : null;
  });
  return [...needs, { kind: 'cpu', platform, xml: formatXml(comparableCpu) }];
}

function needIfNamed<Kind extends Need['kind']>(
  kind: Kind,
  name: string | undefined,
): readonly { kind: Kind; name: string }[] {
  return name ? [{ kind, name }] : [];
}
