/** Checks another host's XML, and the files that it names. */

import {
  DEFAULT_LIBVIRT_SOCKET,
  type DomainId,
  type LibvirtSettings,
} from '../../../ports/libvirt/daemon.ts';
import { DEFAULT_NETWORK, type QemuSettings } from '../../../ports/vmm/host.ts';
import { checkDomainXml, directoriesFor } from '../../../protocols/libvirt/allow/check.ts';
import type { PathUse } from '../../../protocols/libvirt/allow/vocabulary.ts';
import { fileOf } from '../../../protocols/libvirt/disks/domain-disks.ts';
import {
  attributeAt,
  descendants,
  find,
  findAll,
  parseXml,
  textAt,
  type XmlElement,
} from '../../../protocols/libvirt/xml.ts';
import { refusal } from '../../../protocols/vmm/allow-list.ts';
import { checkFiles, checkImage, checkPath, type PathPolicy } from '../../vmm/allowed-paths.ts';
import { textOf } from '../../vmm/find-process.ts';
import { rootOf } from './installation.ts';

const UNCHECK_DISKS = 'add "devices/disk" to libvirt.allow.unchecked';

export interface PeerXmlSettings extends Pick<QemuSettings, 'network'> {
  readonly libvirt?: LibvirtSettings | undefined;
}

/** The returned function throws a `DwcpError` unless this host allows the domain, and it is `id`. */
export function peerXmlCheck({
  libvirt = {},
  network,
}: PeerXmlSettings): (domain: XmlElement, id?: DomainId) => void {
  const policy = { ...libvirt.allow, networks: network?.allow ?? DEFAULT_NETWORK.allow };
  const root = rootOf(libvirt.socket ?? DEFAULT_LIBVIRT_SOCKET);

  const pathsFor = (vm: string, use: PathUse = 'image'): PathPolicy => ({
    vm,
    key: 'libvirt.allow.paths',
    directories: directoriesFor(use, policy),
    override: UNCHECK_DISKS,
  });

  const checkLayer = (vm: string, layer: XmlElement): void => {
    const path = layer.attributes['type'] === 'volume' ? volumeOf(vm, layer, root) : fileOf(layer);
    if (path === null) return;
    checkPath(path, pathsFor(vm));
    // A raw image starts with whatever its guest wrote there.
    const format =
      layer.name === 'disk'
        ? (attributeAt(layer, 'driver', 'type') ?? 'raw')
        : attributeAt(layer, 'format', 'type');
    // libvirt reads the rest of a chain from the headers, unless the XML goes on or ends it.
    if (format !== 'raw') checkImage(path, pathsFor(vm), find(layer, 'backingStore') === undefined);
  };

  return (domain, id = idOf(domain)) => {
    const paths = checkDomainXml(domain, id, policy);
    const disks = policy.unchecked?.includes('devices/disk') ? [] : findAll(domain, 'devices/disk');
    const layers = disks
      .flatMap(descendants)
      .filter(({ name }) => /^(?:disk|backingStore)$/.test(name));
    checkFiles(id.name, () => {
      for (const { path, use } of paths) checkPath(path, pathsFor(id.name, use));
      // NVRAM and firmware can be qcow2 too.
      for (const { path, use } of paths) {
        if (use === 'nvram' || use === 'firmware' || path === textAt(domain, 'os/loader'))
          checkImage(path, pathsFor(id.name), true);
      }
      for (const layer of layers) checkLayer(id.name, layer);
    });
  };
}

function idOf(domain: XmlElement): DomainId {
  return { name: textAt(domain, 'name') ?? '', uuid: textAt(domain, 'uuid') ?? '' };
}

function volumeOf(vm: string, layer: XmlElement, root: string): string | null {
  const { pool, volume } = find(layer, 'source')?.attributes ?? {};
  if (pool === undefined || volume === undefined) return null;
  const definition = textOf(`${root}/etc/libvirt/storage/${pool}.xml`);
  const directory = definition === '' ? undefined : textAt(parseXml(definition), 'target/path');
  if (directory !== undefined) return `${directory}/${volume}`;
  throw refusal(
    vm,
    `a volume of the pool "${pool}", whose directory is unknown here`,
    UNCHECK_DISKS,
  );
}
