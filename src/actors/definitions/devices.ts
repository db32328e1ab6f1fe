/** A VM's definition for people: its disks, its networks, and its text without secrets. */

import { driveSettings } from '../../hypervisors/qemu/launch/drive-names.ts';
import { OptionSettings, readCommandLine } from '../../hypervisors/vmm/command-line.ts';
import type { DomainSpec } from '../../ports/domains.ts';
import type { XmlElement } from '../../ports/libvirt/xml.ts';
import type { VmHistory } from '../../ports/ownership/history.ts';
import type { StoredSpec, VmSpec } from '../../ports/vms.ts';
import { writableDisksOf } from '../../protocols/libvirt/definition.ts';
import { disksOf } from '../../protocols/libvirt/disks/domain-disks.ts';
import { attributeAt, find, findAll, formatXml, parseXml } from '../../protocols/libvirt/xml.ts';
import { filePathOfImageName } from '../../protocols/vmm/disks/image-names.ts';
import { attempt } from '../../util/steps.ts';
import { writableDisksOfSpec } from './defined-disks.ts';
import { hideSecrets, specWithoutSecrets, xmlWithoutSecrets } from './secrets.ts';

export interface ShownDisk {
  /** The hypervisor's name for the drive, if it is known. */
  readonly name: string | null;
  readonly source: string;
  /** A local disk is on one host only. */
  readonly access: 'shared' | 'local' | 'read-only';
}

export interface ShownNetwork {
  /** Such as `bridge br0` or `user`. */
  readonly source: string;
  readonly model: string | null;
  readonly mac: string | null;
}

export interface ShownDevices {
  readonly disks: readonly ShownDisk[];
  readonly networks: readonly ShownNetwork[];
  /** Null if the VM has none, or it cannot be read. */
  readonly definition: VmSpec | Pick<DomainSpec, 'kind' | 'uuid' | 'xml' | 'sharedDisks'> | null;
}

export function shownDevicesOf(spec: StoredSpec | null, history: VmHistory | null): ShownDevices {
  const domain = spec?.kind === 'libvirt' ? attempt(() => devicesOfDomain(spec)) : null;
  if (domain?.ok) return domain.value;
  const disks = currentDisksOf(spec, history);
  if (spec?.kind !== 'qemu')
    return { disks, networks: [], definition: spec?.kind === 'memory' ? spec : null };
  const { args, sharedDisks, localDisks } = specWithoutSecrets(spec);
  return {
    disks: [...disks, ...discsOf(args)],
    networks: networksOfQemu(args),
    definition: { kind: 'qemu', args, sharedDisks, localDisks },
  };
}

function devicesOfDomain({ kind, uuid, xml, sharedDisks }: DomainSpec): ShownDevices {
  const root = xmlWithoutSecrets(parseXml(xml));
  const sharedFiles = writableDisksOf(root, sharedDisks).flatMap((disk) =>
    disk.isShared ? disk.location : [],
  );
  const disks = disksOf(root).map(({ name, file, isReadOnly, isNetwork, element }): ShownDisk => {
    const isShared = isNetwork || sharedFiles.includes(file ?? '');
    const access = isReadOnly ? 'read-only' : isShared ? 'shared' : 'local';
    return { name, source: file ?? remoteSourceOf(element), access };
  });
  const networks = findAll(root, 'devices/interface').map((nic) => {
    const { bridge, network, dev } = find(nic, 'source')?.attributes ?? {};
    return {
      source: [nic.attributes['type'], network ?? bridge ?? dev].filter(Boolean).join(' '),
      model: attributeAt(nic, 'model', 'type') ?? null,
      mac: attributeAt(nic, 'mac', 'address') ?? null,
    };
  });
  return { disks, networks, definition: { kind, uuid, xml: formatXml(root), sharedDisks } };
}

function remoteSourceOf(disk: XmlElement): string {
  const { protocol, name, pool, volume } = find(disk, 'source')?.attributes ?? {};
  if (protocol !== undefined) return `${protocol}:${name ?? ''}`;
  return pool === undefined ? '(empty)' : `${pool}/${volume}`;
}

/** A snapshot or a copy changes the files, which the log learns and the definition does not. */
function currentDisksOf(spec: StoredSpec | null, history: VmHistory | null): readonly ShownDisk[] {
  const defined = (spec === null ? [] : writableDisksOfSpec(spec)).map(({ location, isShared }) => {
    const image = history?.images.find(({ file, formerFiles }) =>
      [file, ...formerFiles].map(filePathOfImageName).includes(location),
    );
    return image ?? { drive: null, file: location, host: isShared ? null : '' };
  });
  const images = spec === null ? (history?.images ?? []).filter(({ drive }) => drive) : defined;
  return images.map(({ drive, file, host }) => ({
    name: drive,
    source: hideSecrets(filePathOfImageName(file)),
    access: host === null ? 'shared' : 'local',
  }));
}

function discsOf(args: readonly string[]): readonly ShownDisk[] {
  return readCommandLine(args).flatMap((option): ShownDisk | [] => {
    const drive = driveSettings(option);
    const isReadOnly = drive?.get('media') === 'cdrom' || drive?.isOn('readonly');
    const source = isReadOnly ? drive?.get('file') : null;
    return source ? { name: drive?.get('id') ?? null, source, access: 'read-only' } : [];
  });
}

function networksOfQemu(args: readonly string[]): readonly ShownNetwork[] {
  const settingsOf = (names: readonly string[], impliedKey: string): readonly OptionSettings[] =>
    readCommandLine(args)
      .filter(({ name }) => names.includes(name))
      .map(({ value }) => OptionSettings.read(value ?? '', impliedKey));
  const devices = settingsOf(['device'], 'driver');
  return settingsOf(['netdev', 'nic', 'net'], 'type')
    .filter((backend) => !['none', 'nic'].includes(backend.get('type') ?? ''))
    .map((backend) => {
      const id = backend.get('id');
      const nic = devices.find((device) => id !== null && device.get('netdev') === id) ?? backend;
      const source = [backend.get('type'), backend.get('br') ?? backend.get('ifname')];
      return {
        source: source.filter(Boolean).join(' '),
        model: nic.get('driver') ?? nic.get('model'),
        mac: nic.get('mac'),
      };
    });
}
