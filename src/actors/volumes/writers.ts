/**
 * Refuses a start while another VM writes to one of its volumes, by their identities. The search by
 * paths (`protocols/vms/disk-writers.ts`) misses a device that has another name here, a part of one,
 * and a disk that nobody declared shared.
 */
import { findVolume } from '../../hypervisors/vmm/volumes/inspect.ts';
import type { StoredSpec } from '../../ports/vms.ts';
import type { IdentifiedVolume, VolumeInspector } from '../../ports/volumes.ts';
import type { OwnershipMachine } from '../../protocols/ownership/machine.ts';
import { displayName } from '../../protocols/vmm/disks/ceph-names.ts';
import type { VolumeRecord } from '../../protocols/vms/boot-volumes.ts';
import { hasStorageIdentity, mayBeUsedVolume, overlaps } from '../../protocols/volumes/identity.ts';
import { DwcpError } from '../../util/errors.ts';
import type { Steps } from '../../util/steps.ts';
import type { Shelf } from '../consensus/shelf.ts';
import { writableDisksOfSpec } from '../definitions/defined-disks.ts';
import type { Definition } from '../definitions/definition.ts';

export interface VolumeLogView {
  readonly self: string;
  readonly machine: OwnershipMachine;
  readonly records: Shelf<VolumeRecord>;
  readonly definitions: Shelf<Definition>;
}

/** A volume that a running VM writes to. */
interface VolumeWithWriter extends IdentifiedVolume {
  readonly vm: string;
  readonly owner: string;
  readonly isShareable: boolean;
}

export function* refuseOtherWriter(
  host: VolumeInspector,
  log: VolumeLogView,
  vm: string,
  spec: StoredSpec,
): Steps<void> {
  const { self } = log;
  const record = log.records.get(vm);
  const writtenVolumes = volumesWrittenByOthers(log, vm);
  const writtenDevices = writtenVolumes.filter(
    ({ identity }) => identity.isDevice && hasStorageIdentity(identity),
  );
  for (const { location: file, isShareable } of writableDisksOfSpec(spec)) {
    // A clone of a file system keeps its inodes, so a file needs the proof that it is shared.
    const provenVolume = record?.volumes.find(
      (each) => each.file === file && record.provenShared.includes(file),
    );
    const needsVolumeLookup = writtenDevices.length > 0 && file.startsWith('/');
    const found = needsVolumeLookup ? yield* findVolume(host, file) : null;
    const writer = [
      ...writtenVolumes.filter(
        ({ owner, identity }) =>
          owner !== self && provenVolume && overlaps(identity, provenVolume.identity),
      ),
      ...writtenDevices.filter(({ identity }) => found && mayBeUsedVolume(found, identity, false)),
    ].find((other) => !(isShareable && other.isShareable));
    if (writer === undefined) continue;
    const what = `"${vm}" cannot start on ${self}: "${writer.vm}" on ${writer.owner} uses its disk ${file}`;
    const hint = `Give each VM a disk of its own. "${writer.vm}" knows that one as ${displayName(writer.file)}.`;
    throw new DwcpError('ERR_DWCP_LOCAL_DISK', what, { hint });
  }
}

/** Leaves out the host that still owns `vm`, because a failover powers that off before the boot. */
function volumesWrittenByOthers(
  { self, machine, records, definitions }: VolumeLogView,
  vm: string,
): readonly VolumeWithWriter[] {
  const currentOwner = machine.get(vm)?.owner;
  return machine.list().flatMap(({ vm: other, owner }) => {
    if (other === vm || (owner === currentOwner && owner !== self)) return [];
    const { images = [], isSameRun } = machine.histories.get(other) ?? {};
    const spec = definitions.get(other)?.spec;
    const disks = spec ? writableDisksOfSpec(spec) : [];
    return (records.get(other)?.volumes ?? []).flatMap((volume) => {
      const disk = disks.find(({ location }) => location === volume.file);
      const isOpen = isSameRun
        ? images.some(({ file, drive }) => file === volume.file && drive !== null)
        : disk !== undefined;
      return isOpen ? { ...volume, vm: other, owner, isShareable: disk?.isShareable ?? true } : [];
    });
  });
}
