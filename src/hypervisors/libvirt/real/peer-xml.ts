/**
 * Checks another host's XML, and where its paths lead on this host. On shared storage the other host
 * also writes the links and the headers of images.
 */
import { closeSync, lstatSync, openSync, readSync, realpathSync, statSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import {
  DEFAULT_LIBVIRT_SOCKET,
  type DomainId,
  type LibvirtSettings,
} from '../../../ports/libvirt/daemon.ts';
import { DEFAULT_NETWORK, type QemuSettings } from '../../../ports/vmm/host.ts';
import {
  checkDomainXml,
  directoriesFor,
  isBelow,
  type NamedPath,
  pathRefusal,
  refusal,
} from '../../../protocols/libvirt/allow/check.ts';
import { QCOW2_HEAD_BYTES, readQcow2Links } from '../../../protocols/libvirt/allow/qcow2.ts';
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
import { DwcpError } from '../../../util/errors.ts';
import { textOf } from '../../vmm/find-process.ts';
import { rootOf } from './installation.ts';

/** libvirt's own limit. */
const CHAIN_LENGTH_MAX = 200;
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

  const checkPath = (vm: string, { path, use }: NamedPath): void => {
    const directories = directoriesFor(use, policy);
    if (!isBelow(path, directories)) throw pathRefusal(vm, path);
    // Only this host's root writes to these, and their links lead anywhere.
    if (isBelow(path, ['/dev', '/usr'])) return;
    const target = resolved(path);
    if (!isBelow(target, directories.map(resolved)))
      throw pathRefusal(vm, target, `, by the link ${path}`);
    const found = statSync(target, { throwIfNoEntry: false });
    const isSpecial = found?.isBlockDevice() || found?.isCharacterDevice() || found?.isFIFO();
    if (isSpecial && !isBelow(target, ['/dev']))
      throw refusal(vm, `the special file ${path}`, UNCHECK_DISKS);
  };

  /** libvirt reads the rest of a chain from the headers, unless the XML goes on or ends it. */
  const checkImage = (vm: string, path: string, follows: boolean, depth = 0): void => {
    const links = readQcow2Links(headOf(path));
    if (links === null) return;
    const problem = depth > CHAIN_LENGTH_MAX ? 'an endless backing chain' : links.problem;
    if (problem !== null) throw refusal(vm, `the image ${path} with ${problem}`, UNCHECK_DISKS);
    if (!follows || links.backingFile === null) return;
    const { backingFile, isBackingRaw } = links;
    const named = backingFile.startsWith('/') ? backingFile : `${dirname(path)}/${backingFile}`;
    const backing = named.split('/').includes('..') ? resolved(named) : named;
    checkPath(vm, { path: backing, use: 'image' });
    if (!isBackingRaw) checkImage(vm, backing, true, depth + 1);
  };

  const checkLayer = (vm: string, layer: XmlElement): void => {
    const path = layer.attributes['type'] === 'volume' ? volumeOf(vm, layer, root) : fileOf(layer);
    if (path === null) return;
    checkPath(vm, { path, use: 'image' });
    // A raw image starts with whatever its guest wrote there.
    const format =
      layer.name === 'disk'
        ? (attributeAt(layer, 'driver', 'type') ?? 'raw')
        : attributeAt(layer, 'format', 'type');
    if (format !== 'raw') checkImage(vm, path, find(layer, 'backingStore') === undefined);
  };

  return (domain, id = idOf(domain)) => {
    const paths = checkDomainXml(domain, id, policy);
    const disks = policy.unchecked?.includes('devices/disk') ? [] : findAll(domain, 'devices/disk');
    const layers = disks
      .flatMap(descendants)
      .filter(({ name }) => /^(?:disk|backingStore)$/.test(name));
    try {
      for (const named of paths) checkPath(id.name, named);
      // NVRAM and firmware can be qcow2 too.
      for (const { path, use } of paths) {
        if (use === 'nvram' || use === 'firmware' || path === textAt(domain, 'os/loader'))
          checkImage(id.name, path, true);
      }
      for (const layer of layers) checkLayer(id.name, layer);
    } catch (cause) {
      if (cause instanceof DwcpError) throw cause;
      const what = `cannot check the files of "${id.name}": ${(cause as Error).message}`;
      throw new DwcpError('ERR_DWCP_STORAGE', what, { cause });
    }
  };
}

function idOf(domain: XmlElement): DomainId {
  return { name: textAt(domain, 'name') ?? '', uuid: textAt(domain, 'uuid') ?? '' };
}

/** Follows all links. The end of the path need not exist yet, but a dangling link throws. */
function resolved(path: string): string {
  const exists = lstatSync(path, { throwIfNoEntry: false }) !== undefined;
  return exists ? realpathSync.native(path) : join(resolved(dirname(path)), basename(path));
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

/** Empty for a disk that a migration has yet to create. */
function headOf(path: string): Uint8Array {
  const found = statSync(path, { throwIfNoEntry: false });
  if (!found?.isFile() && !found?.isBlockDevice()) return new Uint8Array();
  const head = Buffer.allocUnsafe(QCOW2_HEAD_BYTES);
  const fd = openSync(path, 'r');
  try {
    return head.subarray(0, readSync(fd, head));
  } finally {
    closeSync(fd);
  }
}
