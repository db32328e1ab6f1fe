/** The disks in a domain's XML. */

import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import { formatRbdName, monitorAddress } from '../../vmm/disks/ceph-names.ts';
import { attributeAt, find, findAll } from '../xml.ts';

export interface DomainDisk {
  /** libvirt's name for the disk, such as `vda`. */
  readonly name: string;
  readonly format: string;
  /** The image or block device. Null for an empty drive and a network disk. */
  readonly file: string | null;
  /** The backing files that the XML names, nearest first. */
  readonly backingFiles: readonly string[];
  readonly isReadOnly: boolean;
  /** Other VMs may write to it too. */
  readonly isShareable: boolean;
  /** A floppy or disc drive without a medium. */
  readonly isEmpty: boolean;
  /** QEMU itself connects to the storage, as with Ceph or iSCSI, so every host sees the same data. */
  readonly isNetwork: boolean;
  readonly element: XmlElement;
}

export function disksOf(domain: XmlElement): readonly DomainDisk[] {
  return findAll(domain, 'devices/disk').map(parseDomainDisk);
}

export function parseDomainDisk(disk: XmlElement): DomainDisk {
  const source = find(disk, 'source')?.attributes ?? {};
  const isRemovable = ['floppy', 'cdrom'].includes(disk.attributes['device'] ?? '');
  return {
    name: attributeAt(disk, 'target', 'dev') ?? '',
    format: attributeAt(disk, 'driver', 'type') ?? 'raw',
    file: sourceFileOf(disk),
    backingFiles: backingFilesOf(disk),
    isReadOnly: find(disk, 'readonly') !== undefined || disk.attributes['device'] === 'cdrom',
    isShareable: find(disk, 'shareable') !== undefined,
    isEmpty:
      isRemovable && !['file', 'dev', 'dir', 'volume', 'protocol'].some((key) => source[key]),
    isNetwork: disk.attributes['type'] === 'network' || 'protocol' in source,
    element: disk,
  };
}

/** The path in the `<source>` of a disk, a backing store or an NVRAM. */
export function sourceFileOf(layer: XmlElement): string | null {
  return (
    attributeAt(layer, 'source', layer.attributes['type'] === 'block' ? 'dev' : 'file') ?? null
  );
}

/** QEMU's name for the disk's Ceph image. Null for other disks. */
export function cephNameOf(disk: XmlElement): string | null {
  if (attributeAt(disk, 'source', 'protocol') !== 'rbd') return null;
  const monitors = findAll(disk, 'source/host')
    .map(({ attributes: { name = '', port = '' } }) => monitorAddress(name, port))
    .join();
  const user = (find(disk, 'source/auth') ?? find(disk, 'auth'))?.attributes['username'] ?? '';
  const cephConfigPath = attributeAt(disk, 'source/config', 'file') ?? '';
  return formatRbdName(attributeAt(disk, 'source', 'name') ?? '', {
    user,
    conf: cephConfigPath,
    monitors,
  });
}

function backingFilesOf(layer: XmlElement): readonly string[] {
  const backingStore = find(layer, 'backingStore');
  return backingStore === undefined
    ? []
    : [sourceFileOf(backingStore) ?? [], backingFilesOf(backingStore)].flat();
}
