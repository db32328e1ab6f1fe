/** The XML of a modelled domain, and the QEMU that it describes. */

import type { DomainId } from '../../../src/ports/libvirt/daemon.ts';
import { disksOf } from '../../../src/protocols/libvirt/disks/domain-disks.ts';
import { attributeAt, formatXml, parseXml, textAt } from '../../../src/protocols/libvirt/xml.ts';
import { PAGE_BYTES } from '../../../src/util/pages.ts';
import { SimRamFile } from '../direct/ram-file.ts';
import type { GuestSpec } from '../host-guests.ts';
import { BRIDGE } from '../needs.ts';

export interface DomainShape extends DomainId {
  readonly pageCount: number;
  readonly hasSharedRam?: boolean;
  /** A raw image. */
  readonly disk?: string | undefined;
}

export function domainXml({ name, uuid, pageCount, hasSharedRam, disk }: DomainShape): string {
  const backing = `<memoryBacking><source type='file'/><access mode='shared'/></memoryBacking>`;
  const drive = `<disk type='file' device='disk'><driver name='qemu' type='raw'/>
    <source file='${disk}'/><target dev='vda' bus='virtio'/></disk>`;
  const xml = `<domain type='qemu'><name>${name}</name><uuid>${uuid}</uuid>
    <memory unit='KiB'>${(pageCount * PAGE_BYTES) / 1024}</memory>${hasSharedRam ? backing : ''}
    <vcpu placement='static'>1</vcpu><os><type arch='x86_64' machine='pc'>hvm</type></os>
    <devices>${disk === undefined ? '' : drive}
    <interface type='bridge'><source bridge='${BRIDGE.name}'/></interface>
    <memballoon model='none'/></devices></domain>`;
  return formatXml(parseXml(xml));
}

export function idOf(xml: string): DomainId {
  const root = parseXml(xml);
  return { name: textAt(root, 'name') ?? '', uuid: textAt(root, 'uuid') ?? '' };
}

export function qemuSpecOf(xml: string): Omit<GuestSpec, 'epoch'> {
  const root = parseXml(xml);
  const pageCount = (Number(textAt(root, 'memory')) * 1024) / PAGE_BYTES;
  const isShared = attributeAt(root, 'memoryBacking/access', 'mode') === 'shared';
  return {
    kind: 'libvirt',
    vm: textAt(root, 'name') ?? '',
    pageCount,
    diskFiles: disksOf(root).flatMap(({ file }) => file ?? []),
    ram: isShared ? new SimRamFile(pageCount) : null,
  };
}
