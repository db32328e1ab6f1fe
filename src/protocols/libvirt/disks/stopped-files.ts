/** The files that a stopped domain and its snapshots name. */

import type { Snapshot } from '../../../ports/libvirt/daemon.ts';
import type { XmlElement } from '../../../ports/libvirt/xml.ts';
import type { NamedVmFile } from '../../../ports/stopped-vm.ts';
import { firmwareStateOf, nvramOf, writableFilesOfDomain } from '../definition.ts';
import { memoryFileOf } from '../snapshots.ts';
import { findAll, parseXml } from '../xml.ts';
import { disksOf, parseDomainDisk } from './domain-disks.ts';

export function filesOfStoppedDomain(
  domain: XmlElement,
  uuid: string,
  snapshots: readonly Snapshot[],
): readonly NamedVmFile[] {
  const disks = disksOf(domain).flatMap(({ name, file, format, isReadOnly, backingFiles }) => {
    const use = isReadOnly ? 'readOnly' : 'disk';
    const top: NamedVmFile[] = file === null ? [] : [{ name, file, format, use }];
    return [...top, ...backingFiles.map((each) => readOnly(each, 'raw'))];
  });
  const state = firmwareStateOf(domain, uuid).map((file): NamedVmFile => {
    return { name: file === nvramOf(domain) ? 'nvram' : 'tpm', file, format: '', use: 'state' };
  });
  const named = [...disks, ...state];
  // Such as a directory. It must be shared, or the VM would leave it behind.
  const others = writableFilesOfDomain(domain, uuid)
    .filter((file) => file.startsWith('/') && !named.some((each) => each.file === file))
    .map((file): NamedVmFile => ({ ...readOnly(file, 'raw'), use: 'disk' }));
  return [...named, ...others, ...snapshots.flatMap(filesOfSnapshot)];
}

/** What a revert needs: the disks as they were, their overlays, and the saved memory. */
function filesOfSnapshot(snapshot: Snapshot): readonly NamedVmFile[] {
  const root = parseXml(snapshot.xml);
  const disks = ['domain/devices/disk', 'disks/disk', 'revertDisks/disk']
    .flatMap((path) => findAll(root, path))
    .map(parseDomainDisk)
    .flatMap(({ file, format, isReadOnly }) => (file && !isReadOnly ? readOnly(file, format) : []));
  const memory = memoryFileOf(snapshot);
  return memory === undefined ? disks : [...disks, readOnly(memory, 'raw')];
}

function readOnly(file: string, format: string): NamedVmFile {
  return { name: file.slice(file.lastIndexOf('/') + 1), file, format, use: 'readOnly' };
}
